//! Hashes and verifies passwords with bcrypt. Each takes about 50 ms of CPU, so they run on a thread of their
//! own. It has normal priority, since a client waits for it. While the member's writes or watches lack CPU,
//! it pauses between two hashes.
//!
//! At most [`WAITING_MAX`] requests are queued, each until its client cancels; further ones are rejected.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::LoginError;
use crate::protocol::error::Refusal;

/// Longest password that bcrypt accepts, bytes.
const PASSWORD_BYTES_MAX: usize = 72;
/// Capacity of the password queue, in slots. A full queue is minutes of work at the default bcrypt cost.
const WAITING_MAX: usize = 4096;
/// Number of password bytes per additional queue slot. Charging long passwords more slots bounds the queue's
/// memory.
const SLOT_BYTES: usize = 16 * 1024;
/// Maximum pause after a hash, as a multiple of the hash's duration. The thread pauses only while other
/// requests lack CPU.
const PAUSE_FACTOR: u32 = 4;
/// Minimum duration of a hash that is followed by a pause. A shorter job, such as a cancelled one, needs no
/// pause.
const HASH_TIME_MIN: Duration = Duration::from_millis(1);
/// Maximum hashing time that counts towards a pause. A hash that takes longer has probably waited for a core,
/// and so has yielded already.
const HASH_TIME_MAX: Duration = Duration::from_millis(100);

enum Job {
    Hash { password: String, hashed: oneshot::Sender<Result<Bytes, Refusal>> },
    Verify { password: String, hash: Bytes, verified: oneshot::Sender<bool> },
}

/// A handle to the queue of the password hashing thread. Cheap to clone.
#[derive(Clone)]
pub struct Passwords {
    jobs: mpsc::UnboundedSender<(Job, OwnedSemaphorePermit)>,
    slots: Arc<Semaphore>,
    /// Counts a rejected job.
    note_shed: Arc<dyn Fn() + Send + Sync>,
}

impl std::fmt::Debug for Passwords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

impl Passwords {
    /// Returns the handle and the worker future, which runs until all handles are dropped. Each increment of
    /// `cost` doubles the hashing time. `is_short_of_cpu` tells whether other requests are late for lack of
    /// CPU.
    pub fn new(
        cost: u32,
        note_shed: impl Fn() + Send + Sync + 'static,
        is_short_of_cpu: impl Fn() -> bool + Send + Sync + 'static,
    ) -> (Passwords, impl Future<Output = ()> + Send + 'static) {
        let (jobs, mut waiting) = mpsc::unbounded_channel();
        let keeper = async move {
            while let Some((job, _slots)) = waiting.recv().await {
                let start = Instant::now();
                // Skip jobs whose request was cancelled.
                match job {
                    Job::Hash { hashed, .. } if hashed.is_closed() => {}
                    Job::Verify { verified, .. } if verified.is_closed() => {}
                    Job::Hash { password, hashed } => {
                        let _ = hashed.send(hash(&password, cost));
                    }
                    Job::Verify { password, hash, verified } => {
                        let _ = verified.send(is_password(&password, &hash));
                    }
                }
                pause_after(start.elapsed(), &is_short_of_cpu).await;
            }
        };
        (
            Passwords { jobs, slots: Arc::new(Semaphore::new(WAITING_MAX)), note_shed: Arc::new(note_shed) },
            keeper,
        )
    }

    /// The hash of a password.
    ///
    /// # Errors
    /// [`Refusal::PasswordTooLong`], [`Error::TooManyRequests`], [`Error::Stopped`].
    pub async fn hash(&self, password: String) -> Result<Bytes, LoginError> {
        let (hashed, answer) = oneshot::channel();
        self.ask(Job::Hash { password, hashed })?;
        Ok(answer.await.map_err(|_| Error::Stopped)??)
    }

    /// Whether `hash` is that of `password`.
    ///
    /// # Errors
    /// [`Error::TooManyRequests`], [`Error::Stopped`].
    pub(super) async fn verify(&self, password: String, hash: Bytes) -> Result<bool, Error> {
        let (verified, answer) = oneshot::channel();
        self.ask(Job::Verify { password, hash, verified })?;
        answer.await.map_err(|_| Error::Stopped)
    }

    fn ask(&self, job: Job) -> Result<(), Error> {
        let (Job::Hash { password, .. } | Job::Verify { password, .. }) = &job;
        let count = u32::try_from(1 + password.len() / SLOT_BYTES).unwrap_or(u32::MAX);
        let slots = Arc::clone(&self.slots)
            .try_acquire_many_owned(count)
            .inspect_err(|_| (self.note_shed)())
            .map_err(|_| Error::TooManyRequests)?;
        self.jobs.send((job, slots)).map_err(|_| Error::Stopped)
    }
}

/// Pauses after a hash while other requests lack CPU. `took` is the duration of the hash, and scales the
/// pause.
async fn pause_after(took: Duration, is_short_of_cpu: &(impl Fn() -> bool + Sync)) {
    for _ in 0..PAUSE_FACTOR {
        if took < HASH_TIME_MIN || !is_short_of_cpu() {
            return;
        }
        tokio::time::sleep(took.min(HASH_TIME_MAX)).await;
    }
}

fn hash(password: &str, cost: u32) -> Result<Bytes, Refusal> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(Refusal::PasswordTooLong);
    }
    Ok(Bytes::from(bcrypt::hash(password, cost).expect("a cost that was checked at the start")))
}

/// Whether `password` matches the bcrypt `hash`. A malformed hash matches no password.
fn is_password(password: &str, hash: &[u8]) -> bool {
    std::str::from_utf8(hash).is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_compared_with_their_hashes() {
        let ours = hash("secret", 4).expect("short enough");
        // As Go's bcrypt writes it.
        let theirs = b"$2a$04$";
        for (password, hash, want, why) in [
            ("secret", &ours[..], true, "the same"),
            ("Secret", &ours, false, "another"),
            ("", &ours, false, "none"),
            ("secret", b"", false, "who has no hash"),
            ("secret", theirs, false, "half a hash"),
            ("secret", b"\xff", false, "no text"),
        ] {
            assert_eq!(is_password(password, hash), want, "{why}");
        }
        assert!(hash(&"x".repeat(72), 4).is_ok());
        assert_eq!(hash(&"x".repeat(73), 4), Err(Refusal::PasswordTooLong), "the rest would not count");
    }

    #[tokio::test(start_paused = true)]
    async fn hashing_pauses_only_while_other_requests_lack_cpu_and_never_stops() {
        const HASH: Duration = Duration::from_millis(50);
        for (shortage, want) in [(0, 0), (2, 2), (1000, PAUSE_FACTOR)] {
            let start = Instant::now();
            pause_after(HASH, &|| start.elapsed() < shortage * HASH).await;
            assert_eq!(start.elapsed(), want * HASH, "a shortage of {shortage} hashes");
        }
    }

    #[tokio::test]
    async fn a_burst_waits_within_a_bound_on_count_and_bytes() {
        for (len, fit) in [(1, 4096), (1 << 20, 63)] {
            let (passwords, keeper) = Passwords::new(4, || {}, || false);
            let verify = || Box::pin(passwords.verify("a".repeat(len), Bytes::new()));
            let mut waiting: Vec<_> = std::iter::repeat_with(verify).take(fit).collect();
            for one in &mut waiting {
                assert!(futures_util::poll!(one).is_pending());
            }
            assert_eq!(verify().await, Err(Error::TooManyRequests));
            tokio::spawn(keeper);
            for one in waiting {
                assert_eq!(one.await, Ok(false));
            }
            assert_eq!(verify().await, Ok(false), "the slots are free again");
        }
    }
}
