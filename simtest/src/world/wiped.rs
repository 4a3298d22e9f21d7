//! Checks that a member which has lost its disk is not readmitted under its old ID.
//!
//! Such a member has forgotten its votes and the entries that it acknowledged. That rarely shows in the
//! clients' history, because the leader also quarantines a follower whose log went back. So the admission is
//! checked directly.
//!
//! INVARIANT
//! * No member follows a leader whose `PEERS` file has another store ID for it. A leader that never met the
//!   old store cannot tell the two apart, and may admit the new one.
//!
//! The opposite bound is that every replacement finishes: the same machine is admitted under a new ID.

use engine::disk::Disk;

use super::computer::Computer;
use super::installs::read_json;

/// Checks each member that runs under its old ID on a new disk.
///
/// # Errors
/// If such a member follows a leader that knows its old store.
pub(super) fn check(members: &[Computer]) -> Result<(), String> {
    // Flipped bits may change a store ID in either file.
    let intact = || members.iter().filter(|member| !member.has_rot());
    for wiped in intact().filter(|member| member.is_wiped() && member.told().leader != 0) {
        let status = wiped.told();
        if let Some(leader) = intact().find(|member| member.told().id == status.leader)
            && knows_another_store(&*leader.disk.contents(), status.id, &*wiped.disk.contents())
        {
            let (wiped, leader) = (wiped.host - 1, leader.host - 1);
            return Err(format!("member {wiped} lost its disk, and member {leader} readmitted it"));
        }
    }
    Ok(())
}

/// Whether the `leader`'s disk has a store ID for member `id` that differs from the one on the `member`'s disk.
fn knows_another_store(leader: &dyn Disk, id: u64, member: &dyn Disk) -> bool {
    let recorded = read_json(leader, "PEERS").and_then(|peers| peers[id.to_string()].as_u64());
    let actual = read_json(member, "IDENTITY").and_then(|identity| identity["store_id"].as_u64());
    recorded.is_some() && recorded != actual
}
