//! Batches the read index requests of linearizable reads: all waiting reads share one round.
//!
//! A read is confirmed by the next round that starts after it arrived. The round requests a read index from
//! the leader, which confirms its leadership with a quorum. It ends once this member has applied that index.
//! If the requester and the leader form a quorum, as with three members, the request itself is the
//! confirmation: it shows that the requester has voted for no newer leader.
//!
//! Without a leader, rounds are retried. The caller is responsible for the timeout.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::group::Group;
use crate::replica::{AppliedState, Leadership};
use crate::transport::{Lane, Links, kinds};
use crate::types::{Error, Result, codec, spawn};

/// Maximum number of reads confirmed in one round.
const WAITING_MAX: usize = 4096;
/// Pause after a failed round of read confirmations. A leader change ends the pause early.
const PAUSE: Duration = Duration::from_millis(20);

/// A pending confirmation, which yields the confirming leader's term. Waiting for it is cancel safe.
pub type Confirmation = oneshot::Receiver<u64>;

/// A handle for requesting read confirmations. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Confirmer {
    requests: mpsc::UnboundedSender<oneshot::Sender<u64>>,
    leadership: Arc<Leadership>,
}

impl Confirmer {
    /// Creates a confirmer, and spawns its background task on the caller's runtime.
    pub fn new(
        applied: Arc<AppliedState>,
        leadership: Arc<Leadership>,
        group: Arc<Group>,
        links: Arc<Links>,
    ) -> Confirmer {
        let (requests, waiting) = mpsc::unbounded_channel();
        spawn(Rounds { applied, group, links }.run(waiting));
        Confirmer { requests, leadership }
    }

    /// Whether a linearizable read needs a leadership confirmation. It does unless this member leads as the
    /// only voter.
    pub fn is_needed(&self) -> bool {
        !self.leadership.leads_alone()
    }

    /// Requests a leadership confirmation for a linearizable read.
    pub fn ask(&self) -> Confirmation {
        let (answer, confirmation) = oneshot::channel();
        // If the task has ended, the receiver reports it.
        let _ = self.requests.send(answer);
        confirmation
    }

    /// Waits for a confirmation, and returns the leader's term.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn confirm(&self) -> Result<u64> {
        self.ask().await.map_err(|_| Error::Stopped)
    }
}

struct Rounds {
    applied: Arc<AppliedState>,
    group: Arc<Group>,
    links: Arc<Links>,
}

impl Rounds {
    async fn run(self, mut waiting: mpsc::UnboundedReceiver<oneshot::Sender<u64>>) {
        let mut asked = Vec::new();
        while waiting.recv_many(&mut asked, WAITING_MAX).await > 0 {
            loop {
                match self.round().await {
                    Ok(term) => {
                        for answer in asked.drain(..) {
                            // The requester may have stopped waiting.
                            let _ = answer.send(term);
                        }
                        break;
                    }
                    Err(Error::Stopped) => return,
                    Err(_) => self.group.leader_changed_within(PAUSE).await,
                }
                // These requests arrived before the next round starts, so it can confirm them too.
                while asked.len() < WAITING_MAX
                    && let Ok(more) = waiting.try_recv()
                {
                    asked.push(more);
                }
                asked.retain(|answer| !answer.is_closed());
                if asked.is_empty() {
                    break;
                }
            }
        }
    }

    async fn round(&self) -> Result<u64> {
        let leader = self.group.leader().ok_or(Error::NoLeader)?;
        if leader == self.group.member() {
            return self.group.confirm().await;
        }
        let term = codec::encode(&self.group.confirmed_term().await?);
        let link = self.links.to(leader, Lane::Control);
        let answer = self.group.unless_deposed(leader, link.call(kinds::CONFIRM, vec![term])).await?;
        let answer = answer.map_err(|_| Error::NoLeader)?;
        let confirmed: Result<(u64, u64)> = codec::decode(&answer).ok_or(Error::NoLeader)?;
        // Also if the leader is stopping, since this member is not.
        let (term, index) = confirmed.map_err(|_| Error::NoLeader)?;
        self.applied.until_index(index).await;
        // The entry there has the leader's term, unless this member has diverged.
        if self.applied.position().0 < term { Err(Error::NoLeader) } else { Ok(term) }
    }
}
