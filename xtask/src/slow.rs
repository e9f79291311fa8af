//! `cargo xtask slow`: the checks that take too long for the gate.

mod all;
mod cli;
mod fuzz;
mod ignored_tests;
mod needs;
mod progress;
mod simulation;
mod tables;

pub(crate) use cli::Check;
pub(crate) use ignored_tests::short_chaos;

use crate::run::Result;
use crate::{features, frameworks, installs, lowest, matrix, newest, platforms};
use crate::{recovery, test, windows};
use cli::{Chaos, Failovers, forwarded_options};

pub(crate) fn command(check: Option<Check>) -> Result {
    let Some(check) = check else {
        return all::run();
    };
    needs::require(&check)?;
    run(check)
}

fn run(check: Check) -> Result {
    match check {
        Check::Chaos(options) => chaos(options),
        Check::Failovers(options) => failovers(&options),
        Check::Partitions => ignored_tests::partitions(),
        Check::Alerts => ignored_tests::alerts(),

        Check::Recovery(_) => recovery::command(&forwarded_options()),
        Check::Habits { only, show } => tables::habits(only.as_deref(), show),
        Check::Growth { only } => tables::growth(only.as_deref()),
        Check::Tokens { only } => tables::tokens(only.as_deref()),
        Check::Settings { .. } => tables::settings(&forwarded_options()),
        Check::Frameworks { only } => frameworks::command(only.as_deref()),

        Check::Simulate(_) => simulation::simulate(&forwarded_options()),
        Check::Mutants { from } => simulation::mutants(from),
        Check::Fuzz { seconds } => fuzz::command(seconds),

        Check::Tests => test::slow_tests(),
        Check::Stress(options) => test::stress(&options),
        Check::Matrix => matrix::command(),
        Check::Features => features::command(),
        Check::Lowest => lowest::command(),
        Check::Newest => newest::command(),
        Check::Windows { only } => windows::command(only.as_deref()),
        Check::Platforms { only } => platforms::command(only.as_deref()),
        Check::Installs { quick } => installs::command(if quick { "dev" } else { "release" }),
    }
}

fn chaos(options: Chaos) -> Result {
    match options {
        Chaos { busy_host: true, .. } => ignored_tests::busy_host(),
        Chaos { threads: true, topology, seconds, seed, .. } => {
            ignored_tests::chaos_of_threads(topology.as_deref(), seconds, seed)
        }
        Chaos { topology: Some(name), seconds, .. } => ignored_tests::chaos_at(&name, seconds),
        Chaos { seconds, .. } => ignored_tests::chaos(seconds),
    }
}

fn failovers(options: &Failovers) -> Result {
    match *options {
        Failovers { planned: true, .. } => ignored_tests::planned_failovers(),
        Failovers { rules: true, .. } => ignored_tests::failover_rules(),
        Failovers { shares: true, seconds, .. } => ignored_tests::share_failovers(seconds),
        Failovers { count, .. } => ignored_tests::failovers(count),
    }
}
