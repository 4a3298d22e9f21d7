//! Wraps the client with retries and failover: after a transient error it reconnects, preferably to another
//! endpoint, and repeats the request.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

use super::{Client, ClientError, ClientOptions, Result};

/// How long a request is retried after its first failure. `RETRY_EVERY` is the pause between attempts.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Retrying(Mutex<Client>);

impl Clone for Retrying {
    fn clone(&self) -> Retrying {
        Retrying::new(&self.0.lock())
    }
}

impl Retrying {
    pub(crate) fn new(client: &Client) -> Retrying {
        Retrying(Mutex::new(client.clone()))
    }

    /// Runs `request`, which must be safe to repeat: a failed attempt may have taken effect.
    pub(crate) async fn call<T>(
        &self,
        mut request: impl AsyncFnMut(Client) -> std::result::Result<T, Status>,
    ) -> Result<T> {
        let client = self.0.lock().clone();
        let mut options = ClientOptions::clone(&client.options);
        options.demote(client.endpoint());
        let mut result = request(client).await.map_err(ClientError::from);
        let deadline = Instant::now() + RETRY_FOR;
        while result.as_ref().is_err_and(ClientError::is_retryable) && Instant::now() < deadline {
            tokio::time::sleep(RETRY_EVERY).await;
            result = match Client::connect(&options).await {
                Ok(client) => {
                    *self.0.lock() = client.clone();
                    options.demote(client.endpoint());
                    request(client).await.map_err(ClientError::from)
                }
                Err(error) => Err(error),
            };
        }
        result
    }
}
