//! Runs the examples, which contain their own assertions.

#[path = "../examples/bank.rs"]
mod bank;
#[path = "../examples/jobs.rs"]
mod jobs;
#[path = "../examples/settings.rs"]
mod settings;
#[path = "../examples/tokio.rs"]
mod tokio;

#[test]
fn a_bank_loses_no_money() {
    bank::main().expect("the store works");
}

#[test]
fn every_job_is_done_once() {
    jobs::main().expect("the store works");
}

#[test]
fn services_follow_their_settings() {
    settings::main().expect("the store works");
}

#[test]
fn async_tasks_count_and_see_every_visit() {
    tokio::main().expect("the store works");
}
