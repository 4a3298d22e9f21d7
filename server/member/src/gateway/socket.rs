//! The JSON gateway over a WebSocket, for browsers. Each client message is one request, and each server
//! message one response.

use axum::extract::WebSocketUpgrade;
use axum::extract::ws::{Message, WebSocket};
use axum::response::Response;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, header};
use tokio::sync::mpsc;

use super::answers::{Messages, Writer, lines};
use super::requests::Values;
use super::routes::Route;
use super::{Calls, Piece, call};

/// A web page cannot set WebSocket headers, so it sends its token as two subprotocols: this name, then the
/// token.
const BEARER: &str = "Bearer";

/// Upgrades the connection to a WebSocket, and serves the call on it.
pub(super) fn answer(
    upgrade: WebSocketUpgrade,
    route: &'static Route,
    calls: Calls,
    mut metadata: HeaderMap,
    headers: &HeaderMap,
) -> Response {
    if let Some(token) = token(headers) {
        metadata.insert(header::AUTHORIZATION, token);
    }
    let upgrade = upgrade.max_message_size(calls.message_bytes_max.saturating_mul(2));
    upgrade.protocols([BEARER]).on_upgrade(async move |socket| {
        calls.executor.clone().spawn(Box::pin(talk(socket, route, calls, metadata)));
    })
}

/// Extracts the bearer token from the subprotocol list.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let token = protocols.strip_prefix(BEARER)?.trim_start().strip_prefix(',')?.trim();
    HeaderValue::from_str(&format!("{BEARER} {token}")).ok()
}

/// Relays messages between a WebSocket and a gRPC call, until the call ends or the client closes the socket.
/// Holds `calls` meanwhile, so the connection still counts as open.
async fn talk(socket: WebSocket, route: &'static Route, calls: Calls, metadata: HeaderMap) {
    let (mut answers, mut requests) = socket.split();
    let (ask, asked) = mpsc::channel::<Piece>(1);
    let listen = async {
        while let Some(Ok(message)) = requests.next().await {
            let piece = match message {
                Message::Text(text) => text.into(),
                Message::Binary(bytes) => bytes,
                Message::Ping(_) | Message::Pong(_) | Message::Close(_) => continue,
            };
            // A call with a single request ignores further messages.
            _ = ask.send(Ok(piece)).await;
        }
    };
    let answer = async {
        let pieces = stream::unfold(asked, async |mut asked| Some((asked.recv().await?, asked)));
        let values = Values::new(pieces.boxed(), route.call.input(), calls.message_bytes_max);
        let writer = Writer::new(route.call.output(), calls.readers.clone());
        let messages = match call(route, calls.clone(), metadata, values).await {
            Ok(messages) => messages,
            Err(status) => Messages::of(status.into_http()),
        };
        let mut lines = std::pin::pin!(lines(messages, writer));
        while let Some((_, line)) = lines.next().await {
            let line = String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
            if answers.send(Message::Text(line.into())).await.is_err() {
                return;
            }
        }
        // It may be closed already.
        _ = answers.close().await;
    };
    tokio::select! {
        () = listen => {}
        () = answer => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_may_be_a_protocol() {
        for (protocols, want) in [
            ("Bearer, a.1", Some("Bearer a.1")),
            ("Bearer,a.1", Some("Bearer a.1")),
            ("Bearer", None),
            ("other", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocols));
            assert_eq!(token(&headers), want.map(HeaderValue::from_static), "{protocols}");
        }
    }
}
