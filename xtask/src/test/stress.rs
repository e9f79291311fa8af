//! `cargo xtask stress`: the tests of `cargo xtask test` on a machine that is busy and stalls.

use std::time::UNIX_EPOCH;

use super::binaries::{self, Batch};
use super::steps::{Lane, Step, run_lanes};
use super::{PREPARE_TEST, Suite, batches, signals};
use crate::run::{self, Result};
use crate::{delays, python, stops};

const BUSY_LOOPS: usize = 2;

/// A Rust test in a module with one of these names is not stopped. `timed` is for tests whose
/// subject is an expiry or silence. Sentinel and a cluster would take a stop for a failure.
const EXEMPT_MODULES: &[&str] = &["timed", "sentinel", "cluster"];

/// Runs every round, even after a failure. Each has the seed after that of the last.
pub(crate) fn command(rounds: u32, first_seed: Option<u64>) -> Result {
    signals::reset_for_children()?;
    run::on_path("ps").ok_or("needs `ps`: install the package procps")?;
    run_lanes(PREPARE_TEST)?;
    if delays::ARE_AVAILABLE {
        delays::build()?;
    } else {
        println!("left out, as they need Linux with glibc: the delays of single threads");
    }
    for _ in 0..BUSY_LOOPS {
        // The threads end with this process.
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop();
            }
        });
    }
    let mut failures = Vec::new();
    let first_seed =
        first_seed.unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    for (round, seed) in (1..=rounds).zip(first_seed..=u64::MAX) {
        println!("round {round} of {rounds}, with seed {seed}");
        delays::set_seed(seed);
        let failure = run_round().err();
        let verdict = if failure.is_some() { "FAILED" } else { "passed" };
        println!("round {round} {verdict}, with {} stops", stops::take_count());
        let again = format!("To repeat it: cargo xtask stress --rounds 1 --seed {seed}");
        failures.extend(failure.map(|error| format!("round {round}: {error}\n{again}")));
    }
    run::all_passed(failures).inspect(|()| println!("all {rounds} rounds passed"))
}

fn run_round() -> Result {
    let rust = Step::new("rust", "the main tests, with stops", &[], rust_tests);
    let python = Step::new("python", "the main tests, with stops", &[], python::stress);
    run_lanes(&[Lane::Foreground(&[&rust]), Lane::Foreground(&[&python])])
}

/// A stop hits a whole process, so the exempt tests of each binary get a process of their own.
fn rust_tests() -> Result {
    let split = |batch: Batch| {
        let (exempt, others) = batch.tests.iter().partition(|test| is_exempt(test));
        [Batch { tests: others, with_stops: true, ..batch }, Batch { tests: exempt, ..batch }]
    };
    binaries::run_all(&batches(Suite::Main)?.into_iter().flat_map(split).collect::<Vec<_>>())
}

fn is_exempt(test: &str) -> bool {
    test.rsplit("::").skip(1).any(|module| EXEMPT_MODULES.contains(&module))
}
