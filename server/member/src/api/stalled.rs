//! Aborts a snapshot or backup stream whose client has stopped reading, for example because its own disk
//! hangs.
//!
//! Otherwise the stream would keep its files from being deleted, and block the next client's request.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendTimeoutError;

/// How long a client may stall before its stream is aborted.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// Queues `response` once there is room. Returns false if the client has disconnected or stalled.
pub(crate) async fn send_unless_stalled<T>(client: &mpsc::Sender<T>, response: T) -> bool {
    let sent = client.send_timeout(response, PAUSE_MAX).await;
    if let Err(SendTimeoutError::Timeout(_)) = &sent {
        tracing::warn!(
            waited_seconds = PAUSE_MAX.as_secs(),
            "aborted an idle snapshot or backup stream and released its files"
        );
    }
    sent.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_is_dropped() {
        let (client, mut responses) = mpsc::channel(1);
        assert!(send_unless_stalled(&client, 1).await, "there is room");
        let slow = tokio::spawn(async move {
            tokio::time::sleep(PAUSE_MAX - Duration::from_secs(1)).await;
            assert_eq!(responses.recv().await, Some(1));
            responses
        });
        assert!(send_unless_stalled(&client, 2).await, "slow, but it goes on");
        let responses = slow.await.expect("it goes on");
        let given_up = tokio::time::timeout(2 * PAUSE_MAX, send_unless_stalled(&client, 3)).await;
        assert_eq!(given_up, Ok(false), "it takes nothing more");
        drop(responses);
        assert!(!send_unless_stalled(&client, 4).await, "it is gone");
    }
}
