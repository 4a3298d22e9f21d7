//! Repeats a command's request on the other `--endpoints` when a member fails it.
//!
//! Each endpoint gets one attempt, in the order in which [`Client::connect`] chooses them. Only requests that
//! are safe to repeat come here: a failed change may have taken effect, so it is sent once.

use std::fmt::Display;

use tonic::{Code, Response, Status};

use super::{Failure, output};
use crate::client::{Client, ClientError, ClientOptions};

/// Runs `attempt` until it succeeds, fails with an error for which `is_retryable` is false, or no usable
/// endpoint is left. `attempt` also gets the options without the endpoints that have failed. Returns the last
/// attempt's client and result.
///
/// # Errors
/// [`ClientError`] if the first connection fails.
pub(super) async fn try_each<T, E: Display>(
    options: &ClientOptions,
    is_retryable: impl Fn(&E) -> bool,
    mut attempt: impl AsyncFnMut(&Client, &ClientOptions) -> Result<T, E>,
) -> Result<(Client, Result<T, E>), ClientError> {
    let mut options = options.clone();
    let mut client = Client::connect(&options).await?;
    loop {
        let result = attempt(&client, &options).await;
        options.endpoints.retain(|endpoint| endpoint != client.endpoint());
        match &result {
            Err(error) if is_retryable(error) && !options.endpoints.is_empty() => {
                output::warn(&format!("{} failed: {error}; trying another endpoint", client.endpoint()));
            }
            _ => return Ok((client, result)),
        }
        match Client::connect(&options).await {
            Ok(next) => client = next,
            Err(error) => {
                output::warn(&error.to_string());
                return Ok((client, result));
            }
        }
    }
}

/// Sends a request that changes nothing, by [`try_each`].
///
/// # Errors
/// [`ClientError`] if the first connection fails.
pub(super) async fn read<T>(
    options: &ClientOptions,
    mut request: impl AsyncFnMut(&Client) -> Result<T, Status>,
) -> Result<(Client, Result<T, Status>), ClientError> {
    let attempt = async |client: &Client, _: &ClientOptions| Ok(request(client).await?);
    match try_each(options, ClientError::is_retryable, attempt).await? {
        (client, Ok(response)) => Ok((client, Ok(response))),
        (client, Err(ClientError::Refused(status))) => Ok((client, Err(status))),
        (_, Err(error)) => Err(error),
    }
}

/// The message of a response, or its error for the user. `lack` says what an endpoint without the method
/// lacks, as in "has no policy".
pub(super) fn received<T>(response: Result<Response<T>, Status>, lack: &str) -> Result<T, Failure> {
    match response {
        Ok(response) => Ok(response.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => {
            Err(Failure::failed(&format!("the endpoint {lack}: it is an etcd, or a Keelson before 0.1.6")))
        }
        Err(status) => Err(ClientError::from(status).into()),
    }
}
