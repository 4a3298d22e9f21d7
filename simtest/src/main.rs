//! The `simtest` binary: parses the command line and runs the subcommand. It exits with 2 if that fails to
//! run.

mod child;
mod floors;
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
    let ran = match arguments.command {
        Command::Run(arguments) => simulate::run(&arguments),
        Command::Replay(arguments) => simulate::replay(&arguments),
        Command::Seeds(arguments) => seeds::run(&arguments),
        Command::Shrink(arguments) => shrink::run(&arguments),
        Command::Endpoint(arguments) => Ok(simtest::endpoint::run(&arguments)),
    };
    ran.unwrap_or_else(|reason| {
        eprintln!("simtest: {reason}");
        ExitCode::from(2)
    })
}
