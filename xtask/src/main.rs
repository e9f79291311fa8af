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
use cli::{Chaos, Failovers, Task};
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
        Task::Test { matrix: true, .. } => matrix::command(),
        Task::Test { only, .. } => test::command(Suite::Main, only.as_deref()),
        Task::Ci { only } => test::command(Suite::Rest, only.as_deref()),
        Task::Job { job } => test::jobs::command(job),
        Task::Stress(options) => test::stress(&options),
        Task::Check => check::lint().and_then(|()| check::analyze()),
        Task::Servers { more: false } => servers::command(),
        Task::Servers { more: true } => servers::command().and_then(|()| servers::more()),

        Task::Platforms { only } => platforms::command(only.as_deref()),
        Task::Released { packages, program } => {
            released::command(&released::Trial { packages, words: program })
        }
        Task::Features => features::command(),
        Task::Lowest => lowest::command(),
        Task::Newest => newest::command(),
        Task::Windows { only } => windows::command(only.as_deref()),

        Task::Chaos(Chaos { busy_host: true, .. }) => slow::busy_host(),
        Task::Chaos(Chaos { threads: true, topology, seconds, seed, .. }) => {
            slow::chaos_of_threads(topology.as_deref(), seconds, seed)
        }
        Task::Chaos(Chaos { topology: Some(name), seconds, .. }) => slow::chaos_at(&name, seconds),
        Task::Chaos(Chaos { seconds, .. }) => slow::chaos(seconds),
        Task::Failovers(Failovers { planned: true, .. }) => slow::planned_failovers(),
        Task::Failovers(Failovers { rules: true, .. }) => slow::failover_rules(),
        Task::Failovers(Failovers { shares: true, seconds, .. }) => slow::share_failovers(seconds),
        Task::Failovers(Failovers { count, .. }) => slow::failovers(count),
        Task::Partitions => slow::partitions(),
        Task::Recovery(_) => recovery::command(&cli::forwarded_options()),
        Task::Growth { only } => slow::growth(only.as_deref()),
        Task::Habits { only, show } => slow::habits(only.as_deref(), show),
        Task::Settings { .. } => slow::settings(&cli::forwarded_options()),
        Task::Tokens { only } => slow::tokens(only.as_deref()),
        Task::Alerts => slow::alerts(),
        Task::Frameworks { only } => frameworks::command(only.as_deref()),
        Task::Simulate(_) => slow::simulate(&cli::forwarded_options()),
        Task::Mutants { from } => slow::mutants(from),
        Task::Fuzz { seconds } => slow::fuzz(seconds),

        Task::Bench { frameworks: true, .. } => frameworks::benchmark(),
        Task::Bench { quick, page, .. } => bench::command(quick, page),
        Task::Scoreboard => python::scoreboard(),
        Task::Pictures { check } => pictures::command(check),
        Task::Site => site::command(),

        Task::Notices => notices::command(),
        Task::Package { target } => package::command(target),
        Task::Wheel => release::wheel(),
        Task::Installs { quick } => installs::command(if quick { "dev" } else { "release" }),
        Task::Release => release::command(),
        Task::KeepServer { binary, directory } => demo::keep(&binary, &directory),
    }
}
