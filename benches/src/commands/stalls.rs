//! `stalls`: finds the binary, and runs the benchmark.

use super::compare::binary;
use crate::cli::StallsArgs;
use crate::client::Failure;

pub(super) async fn stalls(args: &StallsArgs) -> Result<bool, Failure> {
    let beside = || std::env::current_exe().unwrap_or_default().with_file_name("keelson");
    crate::stalls::run(args, &binary(args.keelson.as_ref(), beside)?).await
}
