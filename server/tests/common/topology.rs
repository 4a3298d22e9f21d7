//! `TEST_TOPOLOGY` runs the same tests on several raft groups or replica sets. `scripts/tests/integration.sh`
//! lists the exceptions.
//!
//! | value | effect |
//! | --- | --- |
//! | unset | one raft group |
//! | `groups` | members of `settings`, `program::member` and `Hosts::with_topology` have three groups, unless the test sets its own |
//! | `sets` | the member of `served` is one of six in two sets, unless its directory already has a store |

use std::path::Path;
use std::time::Duration;

use raft::request::Member;
use raft::{Division, Origin};
use server_base::config::{Invocation, ListenUrl, load};
use server_base::settings::Settings;
use server_member::serve::Server;
use testbed::port;

const GROUPS: u32 = 3;
const SET_SIZE: u32 = 3;
/// Split keys, chosen to fall among the keys that the tests use.
const BOUNDARIES: [&str; 10] = ["/registry/", "/registry/p", "b", "c", "k", "k05", "k1", "k5", "own/", "w"];

/// How the keys are divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topology {
    OneGroup,
    Groups,
    Sets,
}

/// The topology that `TEST_TOPOLOGY` selects.
pub fn topology() -> Topology {
    match std::env::var_os("TEST_TOPOLOGY") {
        None => Topology::OneGroup,
        Some(value) if value == "groups" => Topology::Groups,
        Some(value) if value == "sets" => Topology::Sets,
        Some(value) => panic!("TEST_TOPOLOGY must be groups or sets, not {value:?}"),
    }
}

/// The raft groups of a new cluster with one set.
pub fn division() -> Division {
    if topology() == Topology::Groups { several_groups() } else { Division::default() }
}

/// The flags that give the same groups as `division`. Later flags override them.
pub fn flags() -> Vec<String> {
    if topology() != Topology::Groups {
        return Vec::new();
    }
    vec![format!("--raft-groups={GROUPS}"), format!("--raft-boundaries={}", BOUNDARIES.join(","))]
}

/// How long a test waits for a result. With sets, six unoptimized members share the cores.
pub fn deadline() -> Duration {
    Duration::from_secs(if topology() == Topology::Sets { 60 } else { 20 })
}

/// With sets, raises the request timeout from 7 s to 35 s, for tens of thousands of changes in one log entry. An
/// optimized build does not need this.
pub fn allow_large_requests(settings: &mut Settings) {
    if topology() == Topology::Sets {
        // The request timeout is 5 s plus two election timeouts.
        settings.election_ms = 15_000;
    }
}

/// The five members that form two sets with the test's member. That one is in the second set, so it never
/// leads the home group.
pub struct Peers {
    servers: Vec<Server>,
    /// The peer port of the test's member.
    port: u16,
    _dir: tempfile::TempDir,
}

impl Peers {
    /// Starts the member of `settings`, and its peers if the topology has any.
    pub fn start(settings: Settings) -> (Server, Option<Peers>) {
        if topology() != Topology::Sets || settings.data_dir.join("IDENTITY").exists() {
            return (Server::start(settings).expect("it starts"), None);
        }
        let (dir, ports) =
            (tempfile::tempdir().expect("a directory"), [(); 2 * SET_SIZE as usize].map(|()| port()));
        let mut servers: Vec<_> = std::thread::scope(|scope| {
            let founders = founders(&settings, &ports, dir.path()).into_iter();
            let starting: Vec<_> = founders.map(|settings| scope.spawn(|| Server::start(settings))).collect();
            starting.into_iter().map(|thread| thread.join().expect("no panic").expect("it starts")).collect()
        });
        let [.., port] = ports;
        (servers.pop().expect("the test's member"), Some(Peers { servers, port, _dir: dir }))
    }

    /// Lets the test's member reach its peers after a restart with `settings`.
    pub fn reconnect(&self, settings: &mut Settings) {
        connect(settings, self.port);
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        self.servers.iter().for_each(Server::stop);
        for server in self.servers.drain(..) {
            let ended = server.wait();
            assert!(ended.is_ok() || std::thread::panicking(), "a peer failed: {ended:?}");
        }
    }
}

fn several_groups() -> Division {
    Division { groups: GROUPS, boundaries: BOUNDARIES.map(str::to_owned).into() }
}

/// One founder for each peer port. The last has the identity, directory and listeners of `own`.
fn founders(own: &Settings, ports: &[u16], dir: &Path) -> Vec<Settings> {
    let origin = own.bootstrap.clone().expect("it founds a cluster");
    let ids = (1..ports.len() as u64).chain([origin.member_id]);
    let member = |(id, port): (u64, &u16)| Member { id, peer_urls: urls(*port), ..Member::default() };
    let origin =
        Origin { members: ids.zip(ports).map(member).collect(), division: several_groups(), ..origin };
    let founder = |(member, port): (&Member, &u16)| {
        let mut settings =
            Settings { bootstrap: Ok(Origin { member_id: member.id, ..origin.clone() }), ..own.clone() };
        if member.id != origin.member_id {
            settings.name = format!("peer{}", member.id);
            settings.data_dir = dir.join(&settings.name);
            Settings { listen: settings.listen, release_memory: settings.release_memory, .. } =
                super::settings(dir);
        }
        connect(&mut settings, *port);
        settings
    };
    origin.members.iter().zip(ports).map(founder).collect()
}

/// Gives a member its peer port, and the dialer of the real server.
fn connect(settings: &mut Settings, port: u16) {
    let Ok(Invocation::Serve(defaults)) = load(std::iter::empty(), std::iter::empty()) else {
        panic!("the defaults are valid");
    };
    settings.dialer = Settings::from_config(&defaults).expect("the defaults are valid").dialer;
    settings.replication_factor = Some(SET_SIZE);
    settings.listen.peer = vec![ListenUrl::tcp("127.0.0.1", port)];
    settings.peer_urls = urls(port);
    // Tools find the members of each set by these URLs.
    settings.client_urls = settings.listen.client.iter().map(ToString::to_string).collect();
}

fn urls(port: u16) -> Vec<String> {
    vec![format!("http://127.0.0.1:{port}")]
}
