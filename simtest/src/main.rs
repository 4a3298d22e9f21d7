//! The `simtest` binary: parses the command line and runs the subcommand.

mod child;
mod interpose;
mod seeds;
mod shrink;
mod simulate;

use std::process::ExitCode;

use simtest::cli::{Arguments, Command};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments = Arguments::from_command_line(std::env::args_os()).unwrap_or_else(|error| error.exit());
    match arguments.command {
        Command::Run(arguments) => simulate::run(&arguments),
        Command::Replay(arguments) => simulate::replay(&arguments),
        Command::Seeds(arguments) => seeds::run(&arguments),
        Command::Shrink(arguments) => shrink::run(&arguments),
        Command::Endpoint(arguments) => simtest::endpoint::run(&arguments),
    }
}
