use std::path::Path;
use std::time::Duration;

use operator::provider::Providers;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{ask, check, providers, request};

/// A child that runs until the test's directory is removed.
const CHILD: &str = r#"(while [ -d "$0" ]; do sleep 0.1; done) &"#;

const DEADLINE: Duration = Duration::from_secs(30);

/// A shell script that gets a directory as `$0`.
fn script(script: &str, dir: &Path) -> Providers {
    providers(json!({ "exec": { "command": ["/bin/sh", "-c", script, dir] } }), &[]).expect("complete")
}

#[tokio::test]
async fn the_exit_code_is_the_result_whatever_happens_to_the_pipes() {
    let dir = tempfile::tempdir().expect("a directory");
    let noisy = "head -c 200000 /dev/zero | tr '\\0' x >&2;";
    for (text, want) in [
        (r#"case $(cat) in *'"providerID":"test://a"'*) ;; *) exit 1 ;; esac"#.to_owned(), Ok(true)),
        ("exit 3".to_owned(), Ok(false)),
        ("echo no rack >&2; exit 1".to_owned(), Err("failed (exit status: 1): no rack")),
        ("kill -9 $$".to_owned(), Err("SIGKILL")),
        (format!("{noisy} exit 0"), Ok(true)),
        (format!("{noisy} echo the cause >&2; exit 1"), Err("xxthe cause")),
        (format!("{CHILD} exit 3"), Ok(false)),
        (format!("{CHILD} echo no rack >&2; exit 1"), Err("no rack")),
    ] {
        let result = timeout(DEADLINE, ask(&script(&text, dir.path()), &request("test://a", true))).await;
        let result = result.expect(&text);
        assert!(result.as_ref().err().is_none_or(|error| error.len() < 1000), "{text}");
        check(result, want, &text);
    }
}

async fn wait_until<T>(condition: impl Fn() -> Option<T>) -> T {
    let wait = async {
        loop {
            match condition() {
                Some(value) => return value,
                None => sleep(Duration::from_millis(10)).await,
            }
        }
    };
    timeout(DEADLINE, wait).await.expect("in time")
}

#[tokio::test]
async fn a_timeout_or_a_lost_lease_kills_the_program_and_its_children() {
    for times_out in [true, false] {
        let dir = tempfile::tempdir().expect("a directory");
        let providers = script(&format!(r#"echo waiting >&2; {CHILD} echo $! >"$0/pid"; wait"#), dir.path());
        let request = request("test://a", true);
        let mut call = Box::pin(ask(&providers, &request));
        let read_pid = || std::fs::read_to_string(dir.path().join("pid")).ok()?.trim().parse::<u32>().ok();
        let pid = tokio::select! {
            result = &mut call => panic!("{result:?}"),
            pid = wait_until(read_pid) => pid,
        };
        if times_out {
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(60)).await;
            tokio::time::resume();
            check(call.await, Err("was killed after 60 s: waiting"), "timeout");
        } else {
            drop(call);
        }
        let stat = || std::fs::read_to_string(format!("/proc/{pid}/stat")).ok();
        wait_until(|| stat().is_none_or(|stat| stat.contains(") Z ")).then_some(())).await;
    }
}
