//! Runs the workload over gRPC against an in-process server, and checks every response, watch and lease.

use clap::ValueEnum as _;
use server_member::serve::Server;
use simtest::checkers::GUARANTEES;
use simtest::cli::EndpointArguments;
use simtest::workload::Profile;
use simtest::{endpoint, settings};

const OPERATIONS: u64 = 2_500;

#[test]
fn the_server_answers_as_the_model_in_every_profile() {
    // The runs are too short for leases to expire.
    let mut idle = Vec::from_iter(GUARANTEES.iter().filter(|guarantee| !guarantee.starts_with("lease_")));
    // Threads decide whether a run has a rare event, such as a resumption after a progress notification.
    let repeats = std::iter::repeat_n(Profile::Mixed, 4);
    for (run, profile) in Profile::value_variants().iter().copied().chain(repeats).enumerate() {
        if run >= Profile::value_variants().len() && idle.is_empty() {
            break;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let data_dir = format!("--data-dir={}", dir.path().display());
        let mut settings = settings::of_flags(&[
            &data_dir,
            "--listen-client-urls=http://127.0.0.1:0",
            "--advertise-client-urls=http://127.0.0.1:0",
            "--listen-peer-urls=http://127.0.0.1:0",
            "--max-request-bytes=20000",
        ])
        .expect("settings");
        settings.signals = false;
        let server = Server::start(settings).expect("it starts");
        let arguments = EndpointArguments {
            url: format!("http://{}", server.addresses()[0]),
            seed: 1,
            operations: OPERATIONS,
            seconds: None,
            profile,
            clients: 8,
            max_request_bytes: 20_000,
            // The measured memory includes the clients, which share this process.
            pid: Some(std::process::id()),
            memory_mib_max: Some(4_000),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let summary = runtime.block_on(endpoint::judge(&arguments));
        drop(runtime);
        server.stop();
        server.wait().expect("it ends well");

        assert!(summary.violations.is_empty(), "{profile:?}: {:#?}", summary.violations);
        assert_eq!((&summary.failure, summary.tally.unknown), (&None, 0), "{profile:?}");
        assert!(summary.memory_mib > 0, "{profile:?}: nobody looked at the memory");
        // Make sure that the run did enough for the checks to mean something.
        assert_eq!(summary.operations, OPERATIONS, "{profile:?}");
        let (kinds, revisions) = match profile {
            Profile::Mixed => (15, OPERATIONS / 5),
            Profile::Kubernetes => (6, OPERATIONS * 3 / 5),
        };
        assert!(summary.tally.kinds.len() >= kinds, "{profile:?}: {:?}", summary.tally.kinds);
        assert!(
            summary.tally.revisions > revisions as i64,
            "{profile:?}: {} revisions",
            summary.tally.revisions
        );
        if profile == Profile::Mixed {
            idle.retain(|name| !summary.judged.contains_key(**name));
        }
        assert!(
            summary.tally.watch_events > OPERATIONS / 5,
            "{profile:?}: {} events",
            summary.tally.watch_events
        );
    }
    assert!(idle.is_empty(), "nothing was judged by {idle:?}");
}
