//! Adds and removes replica sets, and adds members and groups to them.

use futures_util::future::try_join_all;

use super::Store;
use crate::types::request::{Member, RangeChange};
use crate::types::sets::{SetCommand, SetId};
use crate::types::{Boxed, Command, Error, HOME, Response, Result, boxed};

/// Maximum attempts to empty the home group: the range reconciler or an operator may move ranges back
/// meanwhile.
const ATTEMPTS_MAX: usize = 4;
/// Maximum number of ranges that leave the home group concurrently.
const MOVES_MAX: usize = 64;

impl Store {
    /// Adds a replica set of 3 or 5 new members, and returns its ID. Start them like any member added by
    /// [`Store::member_change`]. The set gets its first group once all of them are up to date.
    ///
    /// Before the second set, the home group gives its keys to another group, which is created if need be;
    /// nothing is copied. After any failure the call may be repeated.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root;
    /// [`Error::SetChange`]; those of [`Error`] about members; those of [`Store::group_add`].
    pub async fn add_set(&self, members: Vec<Member>) -> Result<SetId> {
        for _ in 0..ATTEMPTS_MAX {
            if self.change_sets(SetCommand::Add(members.clone())).await? == Response::Done {
                return Ok(self.parts.applied.placement().sets.of_member(members[0].id));
            }
            self.empty_home_group().await?;
        }
        Err(Error::SetChange(
            "ranges keep moving back to the home group; pause the range policy, and retry".into(),
        ))
    }

    /// Removes a replica set that holds no keys, with its groups and members. They need not be up.
    ///
    /// # Errors
    /// [`Error::SetChange`] with the reason and the remedy; [`Error::LeaderChanged`] if the outcome is
    /// unknown; as [`Store::add_set`].
    pub async fn remove_set(&self, set: SetId) -> Result<()> {
        self.change_sets(SetCommand::Remove(set)).await.map(drop)
    }

    /// Adds a member to a given replica set, and returns all members afterwards.
    ///
    /// # Errors
    /// As [`Store::member_change`] and [`Store::remove_set`].
    pub async fn member_add_to_set(&self, member: Member, set: SetId) -> Result<Vec<Member>> {
        let Response::Members(members) = self.change_sets(SetCommand::AddMember(member, set)).await? else {
            unreachable!("the response lists members")
        };
        Ok(members)
    }

    /// Creates a group without ranges in the given replica set, and returns its ID; see [`Store::group_add`].
    ///
    /// # Errors
    /// As [`Store::group_add`] and [`Store::remove_set`].
    pub async fn group_add_to_set(&self, set: SetId) -> Result<u32> {
        let response = self.change_sets(SetCommand::AddGroup(set)).await?;
        Ok(self.until_group_is_led(response).await)
    }

    fn change_sets(&self, command: SetCommand) -> Boxed<'_, Result<Response>> {
        boxed(async move {
            self.check_root()?;
            Ok(self.submit(Command::Set(command)).await?.answer)
        })
    }

    /// Moves all of the home group's ranges to another group, which is created if there is none. The cluster
    /// must have only one replica set.
    fn empty_home_group(&self) -> Boxed<'_, Result<()>> {
        boxed(async move {
            let (applied, retiring) = (&self.parts.applied, self.parts.applied.retirements());
            let running = applied
                .numbered()
                .1
                .into_iter()
                .map(|(group, _)| group)
                .find(|group| !retiring.contains_key(group));
            let to = match running {
                Some(group) => group,
                None => self.group_add().await?,
            };
            let ranges: Vec<_> = applied.ranges().all().filter(|(_, owner)| *owner == HOME).collect();
            for ranges in ranges.chunks(MOVES_MAX) {
                let moves = ranges.iter().map(|(keys, _)| RangeChange::Move { key: keys.start.clone(), to });
                try_join_all(moves.map(|change| self.submit(Command::Range(change)))).await?;
            }
            Ok(())
        })
    }
}
