//! Three in-process members, started with `--initial-cluster`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt as _;
use server_base::auth::AuthSettings;
use server_base::client::{Client, ClientOptions};
use server_base::protocol::pb::authpb::{Permission, permission::Type};
use server_base::protocol::pb::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest,
    AuthStatusRequest, AuthUserGrantRoleRequest, CompactionRequest, MemberAddRequest, MemberListRequest,
    MemberPromoteRequest, MemberRemoveRequest, MoveLeaderRequest, PutRequest, RangeRequest, StatusResponse,
    request_op,
};
use server_base::settings::Settings;
use server_member::serve::Server;
use server_tools::backup::{At, Catalogue, SaveOptions, restore, save, save_cluster};
use tonic::Code;

use crate::common::auth::{add_user, authenticate, with_token};
use crate::common::hosts::Hosts;
use crate::common::kv::{op, put, put_op, put_request, range, txn_of, watch_of, watch_request};
use crate::common::program::port;
use crate::common::scrape::{QUERIES, QUERIES_OF_SEVERAL, Scrape, selectors, traffic};
use crate::common::{Connection, end, page, runtime, soon, until};

/// Starts members together: none of them is ready alone.
fn start(settings: Vec<Settings>) -> Vec<Server> {
    std::thread::scope(|scope| {
        let starting: Vec<_> =
            settings.into_iter().map(|settings| scope.spawn(|| Server::start(settings))).collect();
        starting.into_iter().map(|started| started.join().expect("no panic").expect("it starts")).collect()
    })
}

/// Starts a new cluster of three members.
fn found(hosts: &Hosts) -> Vec<Server> {
    start((0..3).map(|n| hosts.settings(n, 3, "")).collect())
}

/// Stops all members at once, and panics unless they stop cleanly.
fn end_together(servers: Vec<Server>) {
    servers.iter().for_each(Server::stop);
    servers.into_iter().for_each(|server| server.wait().expect("it ends well"));
}

/// Restores the newest backup in `folder` with the default bump.
fn restore_newest(folder: &Path, settings: &Settings) {
    let catalogue = Catalogue::open_read_only(folder).expect("a folder");
    restore(&catalogue, At::Newest, raft::Bump::AtStart(None), settings, &mut |_| ()).expect("restored");
}

async fn status(address: SocketAddr) -> StatusResponse {
    Connection::new(address).await.status().await
}

async fn put_and_get(hosts: &Hosts, up: &[usize], value: &str) {
    for &writer in up {
        let connection = hosts.connect(writer).await;
        let value = format!("{value} by {writer}");
        soon(put(&connection, "k", &value)).await;
        for &reader in up {
            let got = hosts.connect(reader).await.read("k", "").await;
            assert_eq!(got.kvs[0].value, value.as_bytes(), "at {reader}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn three_members_serve_and_go_on_without_one() {
    let hosts = Hosts::with_topology("");
    let mut servers: Vec<Option<Server>> = found(&hosts).into_iter().map(Some).collect();
    let runtime = runtime();
    let leader = runtime.block_on(async {
        put_and_get(&hosts, &[0, 1, 2], "first").await;
        for n in 0..3 {
            let (is_written, outcome) = crate::nested::over_grpc(hosts.address(n), 127).await;
            assert!(is_written && outcome.is_ok(), "followers forward a deep transaction: {outcome:?}");
        }
        assert_eq!(hosts.connect(1).await.member_names().await, ["m0", "m1", "m2"]);

        let leader = status(hosts.address(0)).await.leader;
        let mut ids = Vec::new();
        for n in 0..3 {
            ids.push(status(hosts.address(n)).await.header.expect("a header").member_id);
        }
        let at = ids.iter().position(|id| *id == leader).expect("one of them leads");
        let next = (at + 1) % 3;
        let connection = hosts.connect(at).await;
        let request = MoveLeaderRequest { target_id: ids[next] };
        soon(connection.maintenance().move_leader(request)).await.expect("moved");
        assert_eq!(status(hosts.address(next)).await.leader, ids[next]);
        next
    });

    // The leader transfers leadership and stops. The others keep serving.
    end(servers[leader].take().expect("it runs"));
    let up: Vec<usize> = (0..3).filter(|n| *n != leader).collect();
    runtime.block_on(put_and_get(&hosts, &up, "second"));

    // Without its data the member cannot rejoin, whatever its `--initial-cluster-state`.
    let data = hosts.dir(leader);
    let kept = hosts.root().join("kept");
    std::fs::rename(&data, &kept).expect("moved away");
    for state in ["new", "existing"] {
        let refused = Server::start(hosts.settings(leader, 3, &format!("--initial-cluster-state={state}")))
            .expect_err("it has been there");
        for part in
            ["has already been bootstrapped", "--data-dir", "etcdctl member remove", "keelson recover"]
        {
            assert!(refused.to_string().contains(part), "{state}: {refused}");
        }
        assert!(!data.exists(), "{state}: nothing was made");
    }
    // With its data it rejoins, even though its flags describe a new cluster.
    std::fs::rename(&kept, &data).expect("moved back");
    servers[leader] = start(vec![hosts.settings(leader, 3, "")]).pop();
    runtime.block_on(put_and_get(&hosts, &[0, 1, 2], "third"));
    servers.into_iter().flatten().for_each(end);
}

#[test]
#[ignore = "slow"]
fn every_panel_has_its_series() {
    let hosts = Hosts::with_topology("");
    let member = |n| hosts.settings(n, 3, "--metrics=extensive");
    let servers = start((0..3).map(member).collect());
    let runtime = runtime();
    runtime.block_on(async {
        let address = |n: usize| hosts.address(n);
        traffic(address(0), address(0)).await;
        put_and_get(&hosts, &[0, 1, 2], "anything").await;
        let mut scrapes = Vec::new();
        for n in 0..3 {
            scrapes.push(Scrape::of(address(n)).await);
        }
        // Some series exist only on the member that served the request, so one member's scrape is enough.
        for (place, query) in QUERIES {
            for selector in selectors(query) {
                let shown = scrapes.iter().any(|scrape| !scrape.select(selector).is_empty());
                assert!(shown, "{place}: no series of {selector}");
            }
        }
        for (place, query) in QUERIES_OF_SEVERAL {
            for selector in selectors(query) {
                for (n, scrape) in scrapes.iter().enumerate() {
                    let series = scrape.select(selector);
                    let peers: BTreeSet<_> = series
                        .iter()
                        .filter_map(|one| one.labels.get("To").or(one.labels.get("From")))
                        .collect();
                    assert_eq!(peers.len(), 2, "{place}: {selector} of both others at {n}");
                }
            }
        }
        let bytes = |scrape: &Scrape, way| scrape.value(&format!("etcd_network_peer_{way}_bytes_total"));
        for scrape in &scrapes {
            assert!(bytes(scrape, "sent") > 0.0 && bytes(scrape, "received") > 0.0);
        }
    });
    servers.into_iter().for_each(end);
}

#[test]
#[ignore = "slow"]
fn a_new_cluster_is_made_of_one_member_that_has_data() {
    let hosts = Hosts::with_topology("");
    let settings = |n| hosts.settings(n, 3, "--force-new-cluster");
    let runtime = runtime();
    // On empty directories the flag has no effect, and the members bootstrap as usual.
    for (started, up) in [(vec![0, 1, 2], vec!["m0", "m1", "m2"]), (vec![1], vec!["m1"])] {
        let servers = start(started.iter().copied().map(settings).collect());
        let names = runtime.block_on(async {
            put_and_get(&hosts, &started, "here").await;
            hosts.connect(1).await.member_names().await
        });
        assert_eq!(names, up);
        end_together(servers);
    }
}

#[test]
#[ignore = "slow"]
fn members_come_and_go_by_etcds_commands() {
    let hosts = Hosts::with_topology("");
    // With the check, each change would have to wait until the cluster has been healthy for 5 s.
    let settings = |members, n, state| {
        hosts.settings(n, members, &format!("--initial-cluster-state={state} --strict-reconfig-check=false"))
    };
    let mut servers = start(vec![settings(1, 0, "new")]);
    let runtime = runtime();
    let cluster = async |n: usize| hosts.connect(n).await.cluster();
    let add = |n: usize, is_learner| MemberAddRequest { peer_ur_ls: vec![hosts.peer_url(n)], is_learner };
    let refused = Server::start(settings(2, 1, "existing")).expect_err("nobody knows it");
    assert!(refused.to_string().contains("member count is unequal"), "{refused}");

    // Add a voter.
    let added = runtime.block_on(async {
        put_and_get(&hosts, &[0], "alone").await;
        let added = soon(cluster(0).await.member_add(add(1, false))).await.expect("added").into_inner();
        // The extra URL gives the duplicate a different id, even within the same second.
        let mut again = add(1, false);
        again.peer_ur_ls.push("http://127.0.0.1:1".to_owned());
        let refused = soon(cluster(0).await.member_add(again)).await.expect_err("it is there");
        assert_eq!(
            (refused.code(), refused.message()),
            (Code::FailedPrecondition, "etcdserver: Peer URLs already exists")
        );
        // The new member has not started, and the quorum does not need it yet.
        put_and_get(&hosts, &[0], "still alone").await;
        added
    });
    let new = added.member.expect("the new one");
    assert!(new.id != 0 && new.name.is_empty() && !new.is_learner, "{new:?}");
    assert_eq!(added.members.len(), 2);
    servers.extend(start(vec![settings(2, 1, "existing")]));
    runtime.block_on(put_and_get(&hosts, &[0, 1], "two"));

    // Add a learner, which serves few requests until it is promoted.
    let learner = runtime.block_on(async {
        let added = soon(cluster(1).await.member_add(add(2, true))).await.expect("added").into_inner();
        added.member.expect("the new one").id
    });
    servers.extend(start(vec![settings(3, 2, "existing")]));
    runtime.block_on(async {
        let connect = async || hosts.connect(2).await;
        assert!(status(hosts.address(2)).await.is_learner);
        let get = range("k", "");
        let here = RangeRequest { serializable: true, ..get.clone() };
        let got = soon(connect().await.kv().range(here)).await.expect("what it has").into_inner();
        assert_eq!(got.count, 1);
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        let list = MemberListRequest { linearizable: false };
        for refused in [
            soon(connect().await.kv().range(get)).await.err(),
            soon(connect().await.kv().put(put)).await.err(),
            soon(cluster(2).await.member_list(list)).await.err(),
        ] {
            let refused = refused.expect("a learner refuses it");
            assert_eq!(
                (refused.code(), refused.message()),
                (Code::FailedPrecondition, "etcdserver: rpc not supported for learner")
            );
        }
        // The learner may still lack the last entries.
        let promoted = async {
            loop {
                match cluster(0).await.member_promote(MemberPromoteRequest { id: learner }).await {
                    Err(status) if status.message().contains("in sync with leader") => {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                    promoted => return promoted,
                }
            }
        };
        let members = soon(promoted).await.expect("promoted").into_inner().members;
        assert!(members.iter().all(|member| !member.is_learner && !member.name.is_empty()), "{members:?}");
        put_and_get(&hosts, &[0, 1, 2], "three").await;
        // Remove the first member, which then shuts down.
        let first = status(hosts.address(0)).await.header.expect("a header").member_id;
        let members = soon(cluster(1).await.member_remove(MemberRemoveRequest { id: first })).await;
        assert_eq!(members.expect("removed").into_inner().members.len(), 2);
    });
    servers.remove(0).wait().expect("it ends well, by itself");
    runtime.block_on(put_and_get(&hosts, &[1, 2], "two again"));
    drop(runtime);
    servers.into_iter().for_each(end);
}

fn with_leader<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().expect("text"));
    request
}

#[test]
#[ignore = "slow"]
fn members_agree_on_what_was_refused_and_one_that_is_left_says_so() {
    let hosts = Hosts::with_topology("");
    let mut servers = found(&hosts);
    let runtime = runtime();
    let connect = async |n: usize| hosts.connect(n).await;

    // A transaction with a put and a failing range must have no effect on any member.
    runtime.block_on(async {
        put_and_get(&hosts, &[0, 1, 2], "first").await;
        let newest = status(hosts.address(0)).await.header.expect("a header").revision;
        let compact = CompactionRequest { revision: newest - 1, physical: false };
        soon(connect(0).await.kv().compact(compact)).await.expect("compacted");
        for n in 0..3 {
            for (revision, code) in [(newest + 10, Code::OutOfRange), (1, Code::OutOfRange)] {
                let read = request_op::Request::RequestRange(RangeRequest { revision, ..range("k", "") });
                let txn = txn_of([put_op("refused", ""), op(read)]);
                let refused = soon(connect(n).await.kv().txn(txn)).await.expect_err("a bad revision");
                assert_eq!(refused.code(), code, "{refused}");
            }
        }
        let mut hashes = Vec::new();
        for n in 0..3 {
            let got = connect(n).await.read("refused", "").await;
            assert_eq!((got.count, got.header.expect("a header").revision), (0, newest), "at {n}");
            hashes.push(connect(n).await.hash(newest).await.hash);
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    });

    // Without a leader, requests that require one fail. Others wait, or are served from local data.
    let mut watching = runtime.block_on(async {
        let requests = futures_util::stream::iter([watch_request(watch_of("k", ""))])
            .chain(futures_util::stream::pending());
        let mut watching =
            soon(connect(2).await.watch().watch(with_leader(requests))).await.expect("watched").into_inner();
        assert!(soon(watching.message()).await.expect("an answer").expect("one").created);
        watching
    });
    servers.drain(..2).for_each(end);
    runtime.block_on(async {
        let began = tokio::time::Instant::now();
        let ended = soon(watching.message()).await.expect_err("nobody leads");
        assert_eq!((ended.code(), ended.message()), (Code::Unavailable, "etcdserver: no leader"));
        assert!(began.elapsed() < Duration::from_secs(6), "it was told after {:?}", began.elapsed());
        let get = range("k", "");
        let refused = soon(connect(2).await.kv().range(with_leader(get.clone()))).await;
        assert_eq!(refused.expect_err("nobody leads").message(), "etcdserver: no leader");
        let here = RangeRequest { serializable: true, ..get };
        soon(connect(2).await.kv().range(here)).await.expect("what this member has");
    });
    // Close the connections, or the graceful shutdown would wait for them.
    drop(runtime);
    end(servers.pop().expect("one is left"));
}

#[test]
#[ignore = "slow"]
fn users_are_the_same_at_every_member() {
    let hosts = Hosts::with_topology("");
    let auth = AuthSettings { bcrypt_cost: 4, ..AuthSettings::default() };
    let settings = |n| Settings { auth: auth.clone(), ..hosts.settings(n, 3, "") };
    let servers = start((0..3).map(settings).collect());
    let runtime = runtime();
    let connect = async |n: usize| hosts.connect(n).await;
    runtime.block_on(async {
        let mut members = Vec::new();
        for n in 0..3 {
            members.push(connect(n).await.auth());
        }
        for (n, name) in ["root", "bob"].into_iter().enumerate() {
            add_user(&connect(n).await, name, Some("x")).await;
            soon(members[n].role_add(AuthRoleAddRequest { name: name.into() })).await.expect("added");
            let grant = AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
            soon(members[n + 1].user_grant_role(grant)).await.expect("granted");
        }
        soon(members[2].auth_enable(AuthEnableRequest {})).await.expect("enabled");
        let mut tokens = Vec::new();
        for (n, name) in ["root", "bob"].into_iter().enumerate() {
            tokens.push(authenticate(&connect(n).await, name, "x").await.expect("logged in"));
        }
        let refusal = async |n: usize, token: Option<&str>, writes: bool| {
            // As in etcd, a member ignores tokens until it has applied AuthEnable, so let it catch up.
            soon(connect(n).await.auth().auth_status(AuthStatusRequest {})).await.expect("told");
            let mut kv = connect(n).await.kv();
            let refused = if writes {
                soon(kv.put(with_token(token, put_request("k", "")))).await.err()
            } else {
                soon(kv.range(with_token(token, range("k", "")))).await.err()
            };
            refused.map(|status| status.code())
        };
        let permission =
            Permission { perm_type: Type::Readwrite as i32, key: "k".into(), range_end: Default::default() };
        let (root, bob) = (Some(&*tokens[0]), Some(&*tokens[1]));
        for member in &mut members {
            for n in 0..3 {
                for writes in [true, false] {
                    assert_eq!(refusal(n, None, writes).await, Some(Code::InvalidArgument), "{n} {writes}");
                    assert_eq!(refusal(n, root, writes).await, None, "{n} {writes}");
                    assert_eq!(refusal(n, bob, writes).await, Some(Code::PermissionDenied), "{n} {writes}");
                }
            }
            let (name, perm) = ("bob".to_owned(), Some(permission.clone()));
            let grant = AuthRoleGrantPermissionRequest { name, perm };
            soon(member.role_grant_permission(with_token(root, grant))).await.expect("granted");
            for n in 0..3 {
                for writes in [true, false] {
                    assert_eq!(refusal(n, bob, writes).await, None, "at once, at {n}: {writes}");
                }
            }
            let revoke =
                AuthRoleRevokePermissionRequest { role: "bob".into(), key: "k".into(), ..Default::default() };
            soon(member.role_revoke_permission(with_token(root, revoke))).await.expect("revoked");
        }
    });
    drop(runtime);
    end_together(servers);
}

#[test]
fn members_found_a_cluster_only_with_the_same_data() {
    let folder = tempfile::tempdir().expect("a directory");
    crate::common::served(async |running| {
        let mut catalogue = Catalogue::open(folder.path()).expect("a folder");
        let client = crate::common::connect(running.client).await;
        soon(save(&client, &mut catalogue, None, &mut |_| ())).await.expect("saved");
    });
    let hosts = Hosts::with_topology("");
    let member = |n| hosts.settings(n, 2, "");
    let make = |n| restore_newest(folder.path(), &member(n));
    make(0);
    std::thread::scope(|scope| {
        let settings = member(0);
        let first = scope.spawn(|| Server::start(settings));
        let peer = hosts.peer_address(0);
        let runtime = runtime();
        runtime.block_on(until(async || tokio::net::TcpStream::connect(peer).await.is_ok()));
        runtime.block_on(soon(page(peer, "GET", "/members")));
        let error = Server::start(member(1)).expect_err("it has no data").to_string();
        assert!(error.contains("`keelson restore`"), "{error}");
        make(1);
        let second = Server::start(member(1)).expect("it starts");
        end(first.join().expect("no panic").expect("it starts"));
        end(second);
    });
}

#[test]
#[ignore = "slow"]
fn a_command_asks_a_member_that_has_a_leader() {
    let (hosts, free) = (Hosts::with_topology(""), Hosts::with_topology(""));
    let mut servers = found(&hosts);
    servers.extend(start(vec![free.settings(0, 1, "")]));
    servers.drain(1..3).for_each(end);
    let runtime = runtime();
    runtime.block_on(async {
        until(async || status(hosts.address(0)).await.leader == 0).await;
        let at = |hosts: &Hosts| hosts.address(0).to_string();
        for (endpoints, want, why) in [
            (vec![at(&hosts), at(&free)], at(&free), "the first one is cut off"),
            (vec![at(&hosts)], at(&hosts), "nobody else was named"),
            (vec![format!("127.0.0.1:{}", port()), at(&hosts)], at(&hosts), "the other is down"),
        ] {
            let options = ClientOptions { endpoints, ..ClientOptions::default() };
            assert_eq!(soon(Client::connect(&options)).await.expect("connected").endpoint(), want, "{why}");
        }
    });
    end_together(servers);
}

#[test]
#[ignore = "slow"]
fn what_the_last_member_has_is_saved_without_the_others() {
    let folder = tempfile::tempdir().expect("a directory");
    let (hosts, free) = (Hosts::with_topology(""), Hosts::with_topology(""));
    let mut servers = found(&hosts);
    let runtime = runtime();
    runtime.block_on(put_and_get(&hosts, &[0], "last"));
    let last = servers.remove(0);
    servers.into_iter().for_each(end);
    runtime.block_on(async {
        until(async || status(hosts.address(0)).await.leader == 0).await;
        let client = crate::common::connect(hosts.address(0)).await;
        let mut catalogue = Catalogue::open(folder.path()).expect("a folder");
        let how = SaveOptions { allows_stale: true, ..Default::default() };
        let options = ClientOptions::default();
        soon(save_cluster(&client, &options, &mut catalogue, &how, &mut |_| ())).await.expect("saved");
    });
    end(last);
    let alone = || free.settings(0, 1, "");
    restore_newest(folder.path(), &alone());
    let restored = start(vec![alone()]).remove(0);
    runtime.block_on(async {
        let got = free.connect(0).await.read("k", "").await;
        assert_eq!(got.kvs[0].value, "last by 0".as_bytes());
    });
    end(restored);
}
