//! The project's development commands; see [`Task`].
//!
//! This binary does not depend on the library, so it builds quickly and runs even when the
//! library does not compile.

mod bench;
mod check;
mod cli;
mod cpu;
mod delays;
mod demo;
mod features;
mod frameworks;
mod generics;
mod image;
mod installs;
mod lock_order;
mod lowest;
mod matrix;
mod newest;
mod notices;
mod package;
mod pictures;
mod platforms;
mod python;
mod recovery;
mod release;
mod released;
mod run;
mod servers;
mod site;
mod slow;
mod stops;
mod test;
mod toolchain;
mod windows;

use std::process::ExitCode;

use clap::Parser as _;
use cli::Task;
use run::Result;
use test::Suite;

// Only the example uses it, which Cargo overlooks in a build without examples.
#[cfg(test)]
use redismutex as _;

fn main() -> ExitCode {
    match perform(Task::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error}");
            ExitCode::FAILURE
        }
    }
}

fn perform(task: Task) -> Result {
    match task {
        Task::Demo(options) => demo::command(&options),
        Task::Test { only } => test::command(Suite::Main, only.as_deref()),
        Task::Ci { only } => test::command(Suite::Rest, only.as_deref()),
        Task::Job { job } => test::jobs::command(job),
        Task::Slow { check } => slow::command(check),
        Task::Check => check::lint().and_then(|()| check::analyze()),
        Task::Servers { more: false } => servers::command(),
        Task::Servers { more: true } => servers::command().and_then(|()| servers::more()),
        Task::Released { packages, program } => {
            released::command(&released::Trial { packages, words: program })
        }

        Task::Bench { frameworks: true, .. } => frameworks::benchmark(),
        Task::Bench { month: true, .. } => bench::month(),
        Task::Bench { quick, page, .. } => bench::command(quick, page),
        Task::Scoreboard => python::scoreboard(),
        Task::Pictures { check } => pictures::command(check),
        Task::Site => site::command(),

        Task::Notices => notices::command(),
        Task::Package { target } => package::command(target),
        Task::Wheel => release::wheel(),
        Task::Release => release::command(),
        Task::KeepServer { binary, directory } => demo::keep(&binary, &directory),
    }
}
