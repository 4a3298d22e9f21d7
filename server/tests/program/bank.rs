//! `keelson-client` against members with TLS and authentication.
//!
//! With SERVER_BINARY=PATH the members run that binary, which may be etcd.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use client::{Client, ClientBuilder, Error, Isolation};

use crate::common::auth::{enable_auth, new_password};
use crate::common::authority::Authority;
use crate::common::clients::etcdserverpb::auth_client::AuthClient;
use crate::common::hosts::Hosts;
use crate::common::{Connection, soon, until};

const ACCOUNTS: usize = 8;
/// Transfers by which a teller may be ahead of the slowest. Nearly all concurrent transfers conflict, and only the
/// loser pauses before its retry. So a teller that never waited could keep the others from committing.
const LEAD_MAX: usize = 3;
const PASSWORD: &str = "correct horse";
const FLAGS: &str = "--bcrypt-cost=4 --cert-file=member.crt --key-file=member.key \
                     --trusted-ca-file=ca.crt --client-cert-auth";

struct Cluster {
    hosts: Hosts,
    count: usize,
    ca: Authority,
}

impl Cluster {
    fn new(count: usize) -> Cluster {
        let (mut hosts, ca) = (Hosts::new(FLAGS), Authority::new("ca"));
        hosts.client_scheme = "https";
        std::fs::write(hosts.root().join("ca.crt"), &ca.pem).expect("written");
        ca.issue("member", "127.0.0.1", |_| ()).write(hosts.root(), "member");
        let mut cluster = Cluster { hosts, count, ca };
        cluster.start(&Vec::from_iter(0..count));
        cluster
    }

    fn start(&mut self, members: &[usize]) {
        let binary = std::env::var_os("SERVER_BINARY").unwrap_or(env!("CARGO_BIN_EXE_keelson").into());
        for &n in members {
            let mut command = Command::new(&binary);
            command.args(self.hosts.command(n, self.count, "").get_args()).current_dir(self.hosts.root());
            self.hosts.spawn_command(n, command.env_clear().stderr(Stdio::piped()));
        }
        self.hosts.until_serving(members);
    }

    /// A client that tries member `first` before the others. Its certificate names no existing user.
    fn client(&self, first: usize) -> ClientBuilder {
        let pair = self.ca.issue("nobody", "127.0.0.1", |_| ());
        Client::builder((0..self.count).map(|n| self.hosts.client_url((first + n) % self.count)))
            .ca_certificate(&*self.ca.pem)
            .client_certificate(pair.certificate, pair.key)
            .login("teller", PASSWORD)
    }

    /// Gives the user `teller` access to `bank/` alone. Returns root's client.
    async fn enable_auth(&self) -> AuthClient<Connection> {
        let tls = self.ca.client(Some(&self.ca.issue("root", "127.0.0.1", |_| ())));
        let connection =
            Connection::over(tls.connect(self.hosts.address(0).port(), "h2").await.expect("connected")).await;
        let users = [("root", PASSWORD), ("teller", PASSWORD)];
        enable_auth(connection.clone(), &users, Some(("bank/".into(), "bank0".into()))).await;
        connection.auth()
    }
}

fn number(value: &[u8]) -> i64 {
    str::from_utf8(value).expect("text").parse().expect("a number")
}

/// Checks the sum at every step, and that each transfer is applied exactly once.
async fn transfer_until(stop: Arc<AtomicBool>, client: Client, teller: usize, done: Arc<[AtomicUsize; 3]>) {
    let isolation = [Isolation::Snapshot, Isolation::Serializable][teller % 2];
    let counter = format!("bank/transfers/{teller}");
    let mut may_be_applied = false;
    while may_be_applied || !stop.load(Ordering::Relaxed) {
        let turn = done[teller].load(Ordering::Relaxed);
        if done.iter().any(|other| other.load(Ordering::Relaxed) + LEAD_MAX <= turn) {
            tokio::time::sleep(Duration::from_millis(1)).await;
            continue;
        }
        let transfer = client.transact_send(isolation, async |mut transaction| {
            let accounts = Vec::from_iter(transaction.prefix("bank/accounts/").await?);
            assert_eq!(accounts.iter().map(|(_, value)| number(value)).sum::<i64>(), 100 * ACCOUNTS as i64);
            let applied = transaction.get(counter.clone()).await?.map_or(0, |value| number(&value) as usize);
            if may_be_applied && applied == turn + 1 {
                return Ok(());
            }
            assert_eq!(applied, turn, "transfers of teller {teller}");
            for (offset, amount) in [(0, -7), (1 + teller, 7)] {
                let (key, value) = &accounts[(turn + offset) % ACCOUNTS];
                transaction.put(key.clone(), (number(value) + amount).to_string());
            }
            transaction.put(counter.clone(), (turn + 1).to_string());
            Ok(())
        });
        may_be_applied = match transfer.await {
            Ok(()) => false,
            Err(Error::Unknown(_)) => true,
            Err(error) => panic!("teller {teller}: {error:?}"),
        };
        done[teller].fetch_add(usize::from(!may_be_applied), Ordering::Relaxed);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn transfers_keep_their_sum_while_members_are_killed() {
    let mut cluster = Cluster::new(3);
    soon(cluster.enable_auth()).await;
    let client = cluster.client(0).connect().await.expect("connected");
    let mut transaction = client.begin(Isolation::Snapshot);
    (0..ACCOUNTS).for_each(|n| transaction.put(format!("bank/accounts/{n}"), "100"));
    let opened = transaction.commit().await.expect("committed");

    let (stop, done) = (Arc::<AtomicBool>::default(), Arc::<[AtomicUsize; 3]>::default());
    let mut tellers = tokio::task::JoinSet::new();
    for teller in 0..3 {
        let client = cluster.client(teller).connect().await.expect("connected");
        tellers.spawn(transfer_until(Arc::clone(&stop), client, teller, Arc::clone(&done)));
    }
    let progress = async || {
        for count in done.iter() {
            let goal = count.load(Ordering::Relaxed) + 3;
            until(async || count.load(Ordering::Relaxed) >= goal).await;
        }
    };
    // Kill each member once, so the leader is among them.
    for n in 0..3 {
        progress().await;
        cluster.hosts.kill(n);
        progress().await;
        cluster.start(&[n]);
    }
    progress().await;
    stop.store(true, Ordering::Relaxed);
    soon(tellers.join_all()).await;
    let transfers: usize = done.iter().map(|count| count.load(Ordering::Relaxed)).sum();
    assert_eq!(client.revision().await.expect("a revision"), opened + transfers as i64);
}

#[tokio::test]
async fn the_client_renews_its_token_and_reports_bad_credentials() {
    let cluster = Cluster::new(1);
    let pasted = format!("\u{feff}  {}", cluster.ca.pem.replace('\n', "\r\n  "));
    let client =
        cluster.client(0).ca_certificate(pasted).connect().await.expect("authentication is still disabled");
    let put = async |key: &'static str| {
        let mut transaction = client.begin(Isolation::Snapshot);
        transaction.put(key, "value");
        soon(transaction.commit()).await
    };
    let mut auth = soon(cluster.enable_auth()).await;
    put("bank/key").await.expect("it logs in now");
    assert!(
        matches!(put("other").await, Err(Error::Refused(status)) if status.code() == tonic::Code::PermissionDenied)
    );
    assert!(!format!("{client:?} {:?}", cluster.client(0)).contains(PASSWORD));

    let stranger = Authority::new("stranger");
    for (builder, want) in [
        (cluster.client(0).login("teller", "wrong"), "authentication failed"),
        (cluster.client(0).ca_certificate(&*stranger.pem), "certificate signed by unknown authority"),
        (cluster.client(0).client_certificate(&*stranger.pem, ""), "client key"),
    ] {
        let error = soon(builder.connect()).await.expect_err(want).to_string();
        assert!(error.contains(want), "{error}");
    }

    // Setting a password revokes the user's tokens.
    for (password, works) in [(PASSWORD, true), ("another", false), (PASSWORD, true)] {
        soon(auth.user_change_password(new_password("teller", password))).await.expect("changed");
        let result = put("bank/key").await;
        assert!(
            matches!((works, &result), (true, Ok(_)) | (false, Err(Error::Refused(_)))),
            "{password}: {result:?}"
        );
    }
}
