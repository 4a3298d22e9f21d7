//! Sending to a client that may never take it.
//!
//! A copy of one moment keeps that moment's files on the disk, and the next client from its turn. So whoever takes nothing for long has
//! given up, though the connection is there: it may write to a disk of its own that hangs.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendTimeoutError;

/// How long a client may be busy with something else.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// Waits until there is room for `answer`; whether the client still wants it.
pub(crate) async fn is_taken<T>(client: &mpsc::Sender<T>, answer: T) -> bool {
    let sent = client.send_timeout(answer, PAUSE_MAX).await;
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
    async fn who_takes_nothing_for_long_has_given_up() {
        let (client, mut answers) = mpsc::channel(1);
        assert!(is_taken(&client, 1).await, "there is room");
        let slow = tokio::spawn(async move {
            tokio::time::sleep(PAUSE_MAX - Duration::from_secs(1)).await;
            assert_eq!(answers.recv().await, Some(1));
            answers
        });
        assert!(is_taken(&client, 2).await, "slow, but it goes on");
        let answers = slow.await.expect("it goes on");
        let given_up = tokio::time::timeout(2 * PAUSE_MAX, is_taken(&client, 3)).await;
        assert_eq!(given_up, Ok(false), "it takes nothing more");
        drop(answers);
        assert!(!is_taken(&client, 4).await, "it is gone");
    }
}
