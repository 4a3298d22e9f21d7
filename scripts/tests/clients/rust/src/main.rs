//! etcd-client, whose locks and elections are the server's; see ../README.md.

use std::path::PathBuf;
use std::time::Duration;

use etcd_client::{
    Certificate, Client, Compare, CompareOp, ConnectOptions, Error, Identity, LockOptions, ResignOptions,
    TlsOptions, Txn, TxnOp, WatchOptions,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Logs in as alice, with a certificate and a password.
async fn connect() -> Result<Client> {
    let directory = PathBuf::from(std::env::var("CERTIFICATES")?);
    let read = |name| std::fs::read(directory.join(name));
    let tls = TlsOptions::new()
        .ca_certificate(Certificate::from_pem(read("ca.crt")?))
        .identity(Identity::from_pem(read("alice.crt")?, read("alice.key")?));
    let options = ConnectOptions::new().with_user("alice", "alice's").with_tls(tls);
    let endpoints = std::env::var("ENDPOINTS")?;
    Ok(Client::connect(endpoints.split(',').collect::<Vec<_>>(), Some(options)).await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    tokio::time::timeout(Duration::from_secs(60), run()).await??;
    println!("rust: fine");
    Ok(())
}

async fn run() -> Result<()> {
    let mut client = connect().await?;
    let mut watch = client.watch("app/rust", Some(WatchOptions::new().with_prefix())).await?;
    client.put("app/rust", "1", None).await?;
    let first = Compare::value("app/rust", CompareOp::Equal, "1");
    let txn = Txn::new().when([first]).and_then([TxnOp::delete("app/rust", None)]);
    assert!(client.txn(txn).await?.succeeded());
    let mut told = 0;
    while told < 2 {
        told += watch.message().await?.expect("it goes on").events().len();
    }
    match client.put("other/rust", "1", None).await {
        Err(Error::GRpcStatus(status)) => assert_eq!(status.message(), "etcdserver: permission denied"),
        other => panic!("she may not write that: {other:?}"),
    }

    let lease = client.lease_grant(60, None).await?.id();
    let held = client.lock("app/rust-lock", Some(LockOptions::new().with_lease(lease))).await?;
    let mut other = connect().await?;
    let mut second = tokio::spawn(async move { other.lock("app/rust-lock", None).await });
    tokio::time::timeout(Duration::from_millis(300), &mut second).await.expect_err("a lock has one owner");
    client.unlock(held.key()).await?;
    let second = second.await??;
    client.unlock(second.key()).await?;

    let elected = client.campaign("app/rust-election", "me", lease).await?;
    let leader = client.leader("app/rust-election").await?;
    assert_eq!(leader.kv().expect("somebody leads").value(), b"me");
    let resign = ResignOptions::new().with_leader(elected.leader().expect("it was elected").clone());
    client.resign(Some(resign)).await?;
    Ok(())
}
