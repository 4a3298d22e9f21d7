//! Changes the member list of an imported store before its first start.
//!
//! A store is unstarted while it has no vote and its log ends with what the import wrote. No marker file is
//! involved, so this also holds for stores that another version imported or started.
//!
//! INVARIANT: unstarted stores with the same cluster ID have identical logs, as they do right after an
//! import. To preserve this, the new cluster ID includes a checksum of the old one.
//!
//! A change first replaces the identity file, and then appends the membership entry. After a crash between
//! the two steps, [`Unstarted::complete`] appends the entry before any other change is made.

use std::sync::Arc;

use crc32fast::Hasher;
use engine::Opened;
use sorted::DynSort as _;

use super::finish::derive_cluster_id;
use super::{Import, TERM};
use crate::consensus::StoredState;
use crate::local::identity::{Identity, Origin};
use crate::types::{HOME, Result};

/// An imported store that has never started, whose member list can still be changed.
#[derive(Debug)]
pub struct Unstarted(Import);

impl Unstarted {
    /// Whether `opened` was imported or restored and has never taken part in an election.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the stored state does not decode.
    pub fn is(opened: &Opened, identity: &Identity) -> Result<bool> {
        let log = opened.engine.log();
        if log.vote(HOME).is_some() {
            return Ok(false);
        }
        let stored = StoredState::open(opened.state.as_deref())?;
        let home = &stored.home;
        let ends_at = |index| log.bounds(HOME).is_some_and(|bounds| bounds.last == (TERM, index));
        let is_imported = home.order.term == TERM && home.members.is_empty();
        Ok(is_imported && (ends_at(home.index) || is_pending(&stored, identity) && ends_at(home.index + 1)))
    }

    /// Wraps an imported store that has never started. [`Unstarted::is`] must be true for it.
    ///
    /// # Errors
    /// As [`Unstarted::is`].
    pub fn open(opened: Opened, identity: Identity) -> Result<Unstarted> {
        let stored = StoredState::open(opened.state.as_deref())?;
        let engine = opened.engine;
        engine.apply(&[], stored.home.revision);
        let mut import = Import::on(Arc::clone(engine.disk()), engine, identity, stored);
        import.has_history = true;
        Ok(Unstarted(import))
    }

    /// Durably changes the store's identity to that of a founding member of the cluster `origin`, and returns
    /// the new identity. The raft groups are unchanged.
    ///
    /// # Errors
    /// [`crate::Error::Storage`]; the store then has the old identity or the new one.
    pub fn adopt(mut self, origin: Origin) -> Result<Identity> {
        assert!(origin.founds, "imported data cannot join a cluster");
        assert!(!self.0.is_divided(), "the keys of one replica set cannot found another cluster");
        self.write_membership()?;
        let identity = &mut self.0.identity;
        let mut checksum = Hasher::new();
        checksum.update(&identity.origin.cluster_id.to_le_bytes());
        identity.origin = Origin { division: identity.origin.division.clone(), ..origin };
        derive_cluster_id(&mut identity.origin, &self.0.stored.home.source, checksum.finalize());
        identity.store(&*self.0.disk)?;
        self.complete()
    }

    /// Finishes an interrupted [`Unstarted::adopt`], if there is one, and returns the identity.
    ///
    /// # Errors
    /// [`crate::Error::Storage`].
    pub fn complete(mut self) -> Result<Identity> {
        self.write_membership()?;
        Ok(self.0.identity)
    }

    /// Sets raft's voters to the members of the identity.
    fn write_membership(&mut self) -> Result<()> {
        let import = &mut self.0;
        if !is_pending(&import.stored, &import.identity) {
            return Ok(());
        }
        import.write_founding()?;
        import.flush()?;
        Ok(import.engine.log().note_end()?)
    }
}

/// Whether an `adopt` was interrupted: the identity's founding members differ from the voters of the applied
/// membership.
fn is_pending(stored: &StoredState, identity: &Identity) -> bool {
    let mut founders = super::sets::home_voters(identity);
    founders.dyn_sort();
    founders.dedup();
    identity.origin.founds && !stored.membership.voter_ids().eq(founders)
}

#[cfg(test)]
mod tests {
    use engine::disk::{Disk, MemoryDisk};
    use engine::{Engine, Options};

    use super::*;
    use crate::types::request::Member;

    fn origin(ids: &[u64]) -> Origin {
        let members: Vec<Member> = ids.iter().map(|&id| Member { id, ..Member::default() }).collect();
        Origin { members: members.clone(), ..Origin::alone(ids[0] << 32, members[0].clone()) }
    }

    fn imported() -> Arc<dyn Disk> {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let (identity, accounts) = (Identity::new(origin(&[9]), 1), crate::types::auth::Accounts::default());
        let import = Import::begin(Arc::clone(&disk), Options::default(), identity, 0, &[], accounts);
        import.unwrap().finish(Default::default()).unwrap();
        disk
    }

    fn reopen(disk: &Arc<dyn Disk>) -> Unstarted {
        let opened = Engine::open(Arc::clone(disk), Options::default()).unwrap();
        let identity = Identity::load(&**disk).unwrap().unwrap();
        assert_eq!(Unstarted::is(&opened, &identity), Ok(true));
        Unstarted::open(opened, identity).unwrap()
    }

    fn state(disk: &Arc<dyn Disk>) -> impl PartialEq + std::fmt::Debug + use<> {
        let Unstarted(import) = reopen(disk);
        let last = import.engine.log().bounds(HOME).unwrap().last;
        (import.identity, import.stored.encode(), last)
    }

    #[test]
    fn an_interrupted_adoption_ends_with_the_same_store() {
        let reference = imported();
        let identity = reopen(&reference).adopt(origin(&[1, 2, 3])).unwrap();
        assert_eq!(identity.origin.cluster_id >> 32, 1, "the upper half is that of the new flags");
        assert!(reopen(&reference).0.stored.membership.voter_ids().eq([1, 2, 3]));
        for has_entry in [false, true] {
            let disk = imported();
            identity.store(&*disk).unwrap();
            if has_entry {
                reopen(&disk).0.write_founding().unwrap();
            }
            reopen(&disk).complete().unwrap();
            assert_eq!(state(&disk), state(&reference), "crash with the entry written: {has_entry}");
        }
    }

    #[test]
    fn an_empty_store_is_not_unstarted() {
        let opened = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).unwrap();
        assert_eq!(Unstarted::is(&opened, &Identity::new(origin(&[1]), 1)), Ok(false));
    }
}
