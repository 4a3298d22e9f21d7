//! The `simtest` binary: parses the command line and runs the subcommand.

mod child;
mod interpose;
mod seeds;
mod shrink;
mod simulate;

use std::process::ExitCode;

use simtest::cli::{Command, Invocation};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let Invocation { arguments, repair, .. } =
        Invocation::from_command_line(std::env::args_os()).unwrap_or_else(|error| error.exit());
    match arguments.command {
        Command::Run(arguments) => simulate::run(&arguments, repair),
        Command::Replay(arguments) => simulate::replay(&arguments),
        Command::Seeds(arguments) => seeds::run(&arguments, repair),
        Command::Shrink(arguments) => shrink::run(&arguments),
        Command::Endpoint(arguments) => simtest::endpoint::run(&arguments),
    }
}
