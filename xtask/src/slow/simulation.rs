//! The long runs of the simulation.

use std::process::Command;

use crate::lock_order;
use crate::run::{self, Result, cargo, root};

/// Runs seeds of the simulation, or replays one seed with a trace.
pub(super) fn simulate(options: &[String]) -> Result {
    run::run(simulation().args(options))
}

/// Simulates each mutant (a deliberate bug) with the seeds from `first` on, and writes the results
/// to `target/mutants.md`.
pub(super) fn mutants(first: u64) -> Result {
    let copy = root().join("target/mutants");
    run::run(simulation().arg("--copy").arg(&copy))?;
    let mut runner = cargo();
    runner.args(["run", "--profile=simulation", "-p", "redismutex-simulation"]).current_dir(&copy);
    runner.env("RUSTFLAGS", "-Awarnings").args(["--", "--matrix", "--from", &first.to_string()]);
    let (has_passed, table) = run::capture_stdout(&mut runner)?;
    if !table.starts_with('|') {
        return Err("the copy of the core with the mutants in it does not build or run".to_owned());
    }
    print!("{table}");
    run::write(&root().join("target/mutants.md"), &table)?;
    match has_passed {
        true => Ok(()),
        false => Err("a mutant survived, or no mutant breaks a guarantee (see above)".to_owned()),
    }
}

fn simulation() -> Command {
    let mut cargo = cargo();
    cargo.args(["run", "--quiet", "--profile=simulation", "-p", "redismutex-simulation"]);
    cargo.args([lock_order::FEATURE, "--"]);
    cargo
}
