//! Seeded random administrative requests: users, roles, members, maintenance, locks and elections, mixed with
//! key requests by those users. Some go through the JSON gateway.
//!
//! No request blocks, because a lock is only requested when the caller can get it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use prost::Message;
use server_base::protocol::pb::authpb::{Permission, UserAddOptions};
use server_base::protocol::pb::etcdserverpb::{self as pb, request_op::Request as Operation};
use server_base::protocol::pb::{v3electionpb as election, v3lockpb as lock};

use crate::call::Call;
use crate::step::{Outcome, Step};
use crate::story::{Chance, Teller};

const USERS: [&str; 5] = ["root", "alice", "bob", "alice", ""];
const ROLES: [&str; 4] = ["root", "app", "all", ""];
const PASSWORDS: [&str; 3] = ["one", "two", ""];
const KEYS: [&str; 6] = ["a", "aa", "b", "c", "d/1", "d/2"];
/// The ranges that roles can be granted. Each start key has one range, because with a second one etcd keeps
/// outdated grants for the first.
const PERMITTED: [(&str, &str); 6] =
    [("a", ""), ("aa", "b"), ("b", "d"), ("c", ""), ("d/1", "d0"), ("d/2", "")];
const LEASES: [i64; 3] = [1, 2, 0x7f];
/// Names of locks and elections. No other key has these prefixes.
const NAMES: [&str; 3] = ["m", "n", "o"];

/// Generates administrative requests, and tracks the state that they depend on.
pub(crate) struct Office {
    chance: Chance,
    is_auth_on: bool,
    passwords: BTreeMap<String, String>,
    leases: BTreeSet<i64>,
    /// The lease that holds each lock or leads each election, by name.
    held: BTreeMap<&'static str, i64>,
    leaders: Vec<election::LeaderKey>,
    members_added: u64,
    /// The number of peer URLs generated so far.
    urls: u16,
    due: VecDeque<Step>,
}

/// The methods that can also be called as JSON, with their gateway paths.
const IN_JSON: [(&str, &str); 26] = [
    ("/etcdserverpb.KV/Range", "kv/range"),
    ("/etcdserverpb.KV/Put", "kv/put"),
    ("/etcdserverpb.KV/DeleteRange", "kv/deleterange"),
    ("/etcdserverpb.KV/Txn", "kv/txn"),
    ("/etcdserverpb.Lease/LeaseGrant", "lease/grant"),
    ("/etcdserverpb.Lease/LeaseRevoke", "kv/lease/revoke"),
    ("/etcdserverpb.Auth/AuthEnable", "auth/enable"),
    ("/etcdserverpb.Auth/AuthDisable", "auth/disable"),
    ("/etcdserverpb.Auth/AuthStatus", "auth/status"),
    ("/etcdserverpb.Auth/UserAdd", "auth/user/add"),
    ("/etcdserverpb.Auth/UserGet", "auth/user/get"),
    ("/etcdserverpb.Auth/UserList", "auth/user/list"),
    ("/etcdserverpb.Auth/UserDelete", "auth/user/delete"),
    ("/etcdserverpb.Auth/UserChangePassword", "auth/user/changepw"),
    ("/etcdserverpb.Auth/UserGrantRole", "auth/user/grant"),
    ("/etcdserverpb.Auth/UserRevokeRole", "auth/user/revoke"),
    ("/etcdserverpb.Auth/RoleAdd", "auth/role/add"),
    ("/etcdserverpb.Auth/RoleGet", "auth/role/get"),
    ("/etcdserverpb.Auth/RoleList", "auth/role/list"),
    ("/etcdserverpb.Auth/RoleDelete", "auth/role/delete"),
    ("/etcdserverpb.Auth/RoleGrantPermission", "auth/role/grant"),
    ("/etcdserverpb.Auth/RoleRevokePermission", "auth/role/revoke"),
    ("/v3lockpb.Lock/Unlock", "lock/unlock"),
    ("/v3electionpb.Election/Leader", "election/leader"),
    ("/v3electionpb.Election/Proclaim", "election/proclaim"),
    ("/v3electionpb.Election/Resign", "election/resign"),
];

impl Office {
    pub(crate) fn new(seed: u64) -> Office {
        Office {
            chance: Chance::new(seed),
            is_auth_on: false,
            passwords: BTreeMap::new(),
            leases: BTreeSet::new(),
            held: BTreeMap::new(),
            leaders: Vec::new(),
            members_added: 0,
            urls: 0,
            due: VecDeque::new(),
        }
    }

    fn call(&mut self, path: &str, request: impl Message) -> Step {
        let by = if self.is_auth_on || self.chance.one_in(20) {
            self.chance.of(&["root", "root", "root", "root", "alice", "alice", "bob", "bob", "", "?"])
        } else {
            ""
        };
        let mut call = Call {
            path: path.to_owned(),
            by: by.to_owned(),
            request: request.encode_to_vec(),
            ..Call::default()
        };
        if let Some((_, gateway)) = IN_JSON.iter().find(|(method, _)| *method == path)
            && self.chance.one_in(5)
        {
            call.gateway = (*gateway).to_owned();
            call.cut = if self.chance.one_in(8) { 1 + self.chance.below(12) as u32 } else { 0 };
        }
        Step::Call(call)
    }

    fn text(&mut self, list: &[&str]) -> String {
        let text = self.chance.of(list);
        // Make empty names rare, because they are rejected before any other check.
        (if text.is_empty() && !self.chance.one_in(5) { list[0] } else { text }).to_owned()
    }

    fn key(&mut self) -> Bytes {
        Bytes::from_static(self.chance.of(&KEYS).as_bytes())
    }

    fn interval(&mut self) -> (Bytes, Bytes) {
        let key = self.key();
        let end = if self.chance.one_in(3) { self.chance.of(&["b", "c", "d0", "e"]) } else { "" };
        // Avoid reversed ranges: whether etcd permits one depends on the shape of its interval tree.
        let end = if key < end { end } else { "" };
        (key, Bytes::from_static(end.as_bytes()))
    }

    fn users(&mut self) -> Step {
        let (name, role) = (self.text(&USERS), self.text(&ROLES));
        match self.chance.below(20) {
            0..5 => {
                let no_password = self.chance.one_in(8);
                let password = self.text(&PASSWORDS);
                let options = no_password.then_some(UserAddOptions { no_password });
                self.call(
                    "/etcdserverpb.Auth/UserAdd",
                    pb::AuthUserAddRequest {
                        name,
                        password: if no_password { String::new() } else { password },
                        options,
                        ..Default::default()
                    },
                )
            }
            5 => self.call("/etcdserverpb.Auth/UserDelete", pb::AuthUserDeleteRequest { name }),
            6..8 => {
                let password = self.text(&PASSWORDS);
                self.call(
                    "/etcdserverpb.Auth/UserChangePassword",
                    pb::AuthUserChangePasswordRequest { name, password, ..Default::default() },
                )
            }
            8..13 => self
                .call("/etcdserverpb.Auth/UserGrantRole", pb::AuthUserGrantRoleRequest { user: name, role }),
            13..15 => {
                self.call("/etcdserverpb.Auth/UserRevokeRole", pb::AuthUserRevokeRoleRequest { name, role })
            }
            15..18 => self.call("/etcdserverpb.Auth/UserGet", pb::AuthUserGetRequest { name }),
            _ => self.call("/etcdserverpb.Auth/UserList", pb::AuthUserListRequest {}),
        }
    }

    fn roles(&mut self) -> Step {
        let name = self.text(&ROLES);
        let (key, range_end) = self.chance.of(&PERMITTED);
        let (key, range_end) = (Bytes::from(key), Bytes::from(range_end));
        match self.chance.below(20) {
            0..5 => self.call("/etcdserverpb.Auth/RoleAdd", pb::AuthRoleAddRequest { name }),
            5 => self.call("/etcdserverpb.Auth/RoleDelete", pb::AuthRoleDeleteRequest { role: name }),
            6..13 => {
                let perm = Permission { perm_type: self.chance.below(3) as i32, key, range_end };
                let request = pb::AuthRoleGrantPermissionRequest { name, perm: Some(perm) };
                self.call("/etcdserverpb.Auth/RoleGrantPermission", request)
            }
            13..15 => {
                let request = pb::AuthRoleRevokePermissionRequest { role: name, key, range_end };
                self.call("/etcdserverpb.Auth/RoleRevokePermission", request)
            }
            15..18 => self.call("/etcdserverpb.Auth/RoleGet", pb::AuthRoleGetRequest { role: name }),
            _ => self.call("/etcdserverpb.Auth/RoleList", pb::AuthRoleListRequest {}),
        }
    }

    fn log_in(&mut self, name: &str) -> Step {
        let known = self.passwords.get(name).cloned();
        let password = if self.chance.one_in(5) { None } else { known };
        let password = password.unwrap_or_else(|| self.chance.of(&PASSWORDS).to_owned());
        let request = pb::AuthenticateRequest { name: name.to_owned(), password };
        Step::Call(Call {
            path: "/etcdserverpb.Auth/Authenticate".to_owned(),
            request: request.encode_to_vec(),
            ..Call::default()
        })
    }

    fn put(&mut self) -> pb::PutRequest {
        let lease = if self.chance.one_in(4) { self.chance.of(&LEASES) } else { 0 };
        let value = Bytes::from(vec![b'v'; self.chance.below(4) as usize]);
        pb::PutRequest { key: self.key(), value, lease, prev_kv: self.chance.one_in(3), ..Default::default() }
    }

    fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.interval();
        pb::RangeRequest { key, range_end, serializable: self.chance.one_in(4), ..Default::default() }
    }

    fn delete_range(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.interval();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.chance.one_in(3) }
    }

    fn keys(&mut self) -> Step {
        match self.chance.below(20) {
            0..7 => {
                let put = self.put();
                self.call("/etcdserverpb.KV/Put", put)
            }
            7..12 => {
                let range = self.range();
                self.call("/etcdserverpb.KV/Range", range)
            }
            12..14 => {
                let delete = self.delete_range();
                self.call("/etcdserverpb.KV/DeleteRange", delete)
            }
            14..18 => {
                let operation = match self.chance.below(3) {
                    0 => Operation::RequestPut(self.put()),
                    1 => Operation::RequestRange(self.range()),
                    _ => Operation::RequestDeleteRange(self.delete_range()),
                };
                let compare = pb::Compare { key: self.key(), ..Default::default() };
                let txn = pb::TxnRequest {
                    compare: if self.chance.one_in(2) { vec![compare] } else { Vec::new() },
                    success: vec![pb::RequestOp { request: Some(operation) }],
                    failure: vec![pb::RequestOp { request: Some(Operation::RequestRange(self.range())) }],
                };
                self.call("/etcdserverpb.KV/Txn", txn)
            }
            _ => {
                let id = self.chance.of(&LEASES);
                match self.chance.below(6) {
                    0..3 => {
                        self.call("/etcdserverpb.Lease/LeaseGrant", pb::LeaseGrantRequest { ttl: 3000, id })
                    }
                    3 => self.call("/etcdserverpb.Lease/LeaseRevoke", pb::LeaseRevokeRequest { id }),
                    4 => self.call(
                        "/etcdserverpb.Lease/LeaseTimeToLive",
                        pb::LeaseTimeToLiveRequest { id, keys: false },
                    ),
                    _ => self.call("/etcdserverpb.Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id }),
                }
            }
        }
    }

    fn recipes(&mut self) -> Step {
        let (name, lease) = (self.chance.of(&NAMES), self.chance.of(&LEASES));
        let is_free = self.held.get(name).is_none_or(|holder| *holder == lease);
        let leader = match self.leaders.len() as u64 {
            0 => None,
            count => Some(self.leaders[self.chance.below(count) as usize].clone()),
        };
        match self.chance.below(10) {
            0..2 if is_free => {
                self.call("/v3lockpb.Lock/Lock", lock::LockRequest { name: name.into(), lease })
            }
            2..5 if is_free => {
                let value = Bytes::from(vec![b'w'; self.chance.below(3) as usize]);
                self.call(
                    "/v3electionpb.Election/Campaign",
                    election::CampaignRequest { name: name.into(), lease, value },
                )
            }
            5 => {
                let key = format!("{name}/{lease:x}");
                self.call("/v3lockpb.Lock/Unlock", lock::UnlockRequest { key: key.into() })
            }
            6 => self.call(
                "/v3electionpb.Election/Proclaim",
                election::ProclaimRequest { leader, value: "x".into() },
            ),
            7 => self.call("/v3electionpb.Election/Resign", election::ResignRequest { leader }),
            _ => self.call("/v3electionpb.Election/Leader", election::LeaderRequest { name: name.into() }),
        }
    }

    fn members(&mut self) -> Step {
        // Pick a current member, a removed one, or one that never existed.
        let id = self.chance.below(self.members_added + 2);
        let id = if id > self.members_added { 999 } else { id };
        // Use a new URL each time, because a member's id derives from its URL and the current second.
        self.urls += 1;
        let peer_ur_ls = vec![format!("http://127.0.0.1:{}", self.urls)];
        match self.chance.below(12) {
            0..3 => self.call(
                "/etcdserverpb.Cluster/MemberAdd",
                pb::MemberAddRequest { peer_ur_ls, is_learner: true },
            ),
            // The only voter must stay.
            3..5 if id != 0 => {
                self.call("/etcdserverpb.Cluster/MemberRemove", pb::MemberRemoveRequest { id })
            }
            5 => self.call("/etcdserverpb.Cluster/MemberPromote", pb::MemberPromoteRequest { id }),
            6 if id != 0 => {
                self.call("/etcdserverpb.Cluster/MemberUpdate", pb::MemberUpdateRequest { id, peer_ur_ls })
            }
            7 => self.call("/etcdserverpb.Maintenance/MoveLeader", pb::MoveLeaderRequest { target_id: id }),
            _ => {
                let linearizable = self.chance.one_in(2);
                self.call("/etcdserverpb.Cluster/MemberList", pb::MemberListRequest { linearizable })
            }
        }
    }

    fn upkeep(&mut self) -> Step {
        match self.chance.below(8) {
            0..3 => self.call("/etcdserverpb.Maintenance/Status", pb::StatusRequest {}),
            3 => self.call("/etcdserverpb.Maintenance/Hash", pb::HashRequest {}),
            4 => self.call("/etcdserverpb.Maintenance/HashKV", pb::HashKvRequest { revision: 0 }),
            5 => self.call("/etcdserverpb.Maintenance/Defragment", pb::DefragmentRequest {}),
            _ => {
                let request = pb::DowngradeRequest {
                    action: self.chance.of(&[0, 0, 2]),
                    version: self.chance.of(&["", "3.7.0", "3.6.0", "3.5.0", "3.8.0", "x"]).to_owned(),
                };
                self.call("/etcdserverpb.Maintenance/Downgrade", request)
            }
        }
    }
}

impl Teller for Office {
    fn next_step(&mut self) -> Step {
        if let Some(step) = self.due.pop_front() {
            return step;
        }
        match self.chance.below(1000) {
            0..200 => self.users(),
            200..330 => self.roles(),
            330..400 => {
                let user = self.text(&USERS);
                self.log_in(&user)
            }
            400..415 => self.call("/etcdserverpb.Auth/AuthEnable", pb::AuthEnableRequest {}),
            415..420 => self.call("/etcdserverpb.Auth/AuthDisable", pb::AuthDisableRequest {}),
            420..440 => self.call("/etcdserverpb.Auth/AuthStatus", pb::AuthStatusRequest {}),
            440..800 => self.keys(),
            800..900 => self.recipes(),
            900..960 => self.members(),
            _ => self.upkeep(),
        }
    }

    fn last_steps(&mut self) -> Vec<Step> {
        let mut steps: Vec<Step> = self.due.drain(..).collect();
        for name in ["root", "alice", "bob"] {
            steps.push(self.log_in(name));
            steps.push(
                self.call("/etcdserverpb.Auth/UserGet", pb::AuthUserGetRequest { name: name.to_owned() }),
            );
        }
        for role in ["root", "app", "all"] {
            steps.push(
                self.call("/etcdserverpb.Auth/RoleGet", pb::AuthRoleGetRequest { role: role.to_owned() }),
            );
        }
        steps
    }

    fn learn(&mut self, step: &Step, outcome: &Outcome) {
        let Step::Call(call) = step else { return };
        let is_done = match outcome {
            Outcome::Refused { .. } => false,
            Outcome::Answered(messages) if call.gateway.is_empty() => !messages.is_empty(),
            Outcome::Answered(messages) => messages[0] == b"200",
        };
        if !is_done {
            return;
        }
        fn request<T: Message + Default>(call: &Call) -> T {
            T::decode(&call.request[..]).expect("a request")
        }
        match call.path.rsplit_once('/').expect("a method").1 {
            "AuthEnable" => {
                self.is_auth_on = true;
                let step = self.log_in("root");
                self.due.push_back(step);
            }
            "AuthDisable" => self.is_auth_on = false,
            "UserAdd" => {
                let user: pb::AuthUserAddRequest = request(call);
                self.passwords.insert(user.name, user.password);
            }
            "UserChangePassword" => {
                let user: pb::AuthUserChangePasswordRequest = request(call);
                self.passwords.insert(user.name.clone(), user.password);
                if user.name == "root" {
                    let step = self.log_in("root");
                    self.due.push_back(step);
                }
            }
            "LeaseGrant" => _ = self.leases.insert(request::<pb::LeaseGrantRequest>(call).id),
            "LeaseRevoke" => {
                let id = request::<pb::LeaseRevokeRequest>(call).id;
                self.leases.remove(&id);
                self.free(|_, lease| lease == id);
            }
            "Lock" => {
                let lock: lock::LockRequest = request(call);
                self.hold(&lock.name, lock.lease);
            }
            "Campaign" => {
                let campaign: election::CampaignRequest = request(call);
                self.hold(&campaign.name, campaign.lease);
                let answer: election::CampaignResponse = outcome.answer().expect("it was answered");
                self.leaders.extend(answer.leader);
            }
            "Unlock" => {
                let key = request::<lock::UnlockRequest>(call).key;
                self.free(|name, lease| key[..] == *format!("{name}/{lease:x}").as_bytes());
            }
            "Resign" => {
                let leader = request::<election::ResignRequest>(call).leader.expect("it was answered");
                // Resigning with the key of an earlier election has no effect.
                if self.leaders.contains(&leader) {
                    self.free(|name, _| name.as_bytes() == &leader.name[..]);
                }
            }
            "MemberAdd" => self.members_added += 1,
            _ => {}
        }
    }
}

impl Office {
    /// Marks the locks and elections that `is_free` selects as released.
    fn free(&mut self, is_free: impl Fn(&str, i64) -> bool) {
        let held = std::mem::take(&mut self.held);
        let (freed, held) = held.into_iter().partition(|(name, lease)| is_free(name, *lease));
        self.held = held;
        let freed: BTreeMap<&str, i64> = freed;
        self.leaders.retain(|leader| !freed.keys().any(|name| name.as_bytes() == &leader.name[..]));
    }

    fn hold(&mut self, name: &[u8], lease: i64) {
        let name = NAMES.iter().find(|known| known.as_bytes() == name).expect("one of ours");
        self.held.insert(name, lease);
    }
}
