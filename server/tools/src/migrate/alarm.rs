//! Stops the source's writes with a CORRUPT alarm.
//!
//! Under that alarm, etcd 3.4 to 3.7 and Keelson reject puts, deletions, transactions that write, compactions,
//! and the grant, revocation and expiry of leases. They still serve all that the cutover reads: ranges, watches,
//! leases, hashes, logins, users and roles. NOSPACE would let deletions and revocations through. No alarm
//! rejects a change of users or roles.

use super::{MigrateError, Result};
use crate::client::Failover;
use crate::protocol::pb::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, alarm_request::AlarmAction};
use crate::util::clock;

/// The alarm of one migration.
pub(super) struct Alarm<'a> {
    source: &'a Failover,
    /// Random, so that a migration clears no alarm but its own. etcd accepts any ID, and itself uses 0 for a
    /// corruption that it cannot attribute.
    member_id: u64,
    /// Whether the source may have the alarm: a request that failed may still have taken effect.
    is_requested: bool,
}

impl<'a> Alarm<'a> {
    /// An alarm that is not raised yet.
    pub(super) fn new(source: &'a Failover) -> Self {
        Alarm { source, member_id: clock::seed(), is_requested: false }
    }

    /// Stops the source's writes.
    pub(super) async fn raise(&mut self) -> Result<()> {
        self.is_requested = true;
        self.request(AlarmAction::Activate).await.map(drop)
    }

    /// Undoes [`Alarm::raise`], if that was called.
    pub(super) async fn clear(&self) -> Result<()> {
        if self.is_requested { self.request(AlarmAction::Deactivate).await.map(drop) } else { Ok(()) }
    }

    /// Checks that the source has this alarm if it was raised, and no other CORRUPT alarm.
    ///
    /// # Errors
    /// [`MigrateError::Alarmed`], [`MigrateError::Disarmed`].
    pub(super) async fn check(&self) -> Result<()> {
        let alarms = self.request(AlarmAction::Get).await?;
        if alarms.iter().any(|alarm| alarm.member_id != self.member_id) {
            return Err(MigrateError::Alarmed);
        }
        if self.is_requested && alarms.is_empty() { Err(MigrateError::Disarmed) } else { Ok(()) }
    }

    async fn request(&self, action: AlarmAction) -> Result<Vec<AlarmMember>> {
        let request = AlarmRequest {
            action: action as i32,
            member_id: self.member_id,
            alarm: AlarmType::Corrupt as i32,
        };
        let response = self.source.call(async |client| {
            if action == AlarmAction::Get {
                // Keelson lists what the member has applied, so a linearizable read goes first.
                client.revision().await?;
            }
            Ok(client.maintenance().alarm(request).await?)
        });
        Ok(response.await?.into_inner().alarms)
    }
}
