//! `cargo xtask slow stress`: the main tests, or selected ones, on a machine that is busy and
//! stalls.

use std::time::UNIX_EPOCH;

use super::binaries::{self, Batch};
use super::partition::Load;
use super::selection::Selector;
use super::steps::{Lane, Step, run_lanes};
use super::{BUILD, PREPARE_TEST, SERVERS, Suite, TUTORIAL, WHEEL};
use super::{batches, batches_of, signals, test_binaries};
use crate::run::{self, Result};
use crate::{delays, python, stops};

const BUSY_LOOPS: usize = 2;

/// A Rust test in a module with one of these names is not stopped. `timed` is for tests whose
/// subject is an expiry or silence. Sentinel and a cluster would take a stop for a failure.
const EXEMPT_MODULES: &[&str] = &["timed", "sentinel", "cluster"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Repeat the tests of these source files instead. FILE::NAME selects some of them
    #[arg(value_name = "FILE")]
    files: Vec<String>,
    /// Repeat the tests of the files that have changed since this commit instead
    #[arg(long, value_name = "COMMIT")]
    changed_since: Option<String>,
    /// The number of repetitions
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// The stops and delays of the first round [default: from the clock]
    #[arg(long)]
    seed: Option<u64>,
}

/// The tests of each round.
enum Tests {
    Main,
    Selected { rust: Vec<Batch>, pytest_arguments: Vec<String> },
}

/// Runs every round, even after a failure. Each has the seed after that of the last.
pub(crate) fn command(options: &Options) -> Result {
    let &Options { rounds, seed: first_seed, .. } = options;
    signals::reset_for_children()?;
    let tests = Tests::prepare(options)?;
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
        let failure = tests.run().err();
        let verdict = if failure.is_some() { "FAILED" } else { "passed" };
        println!("round {round} {verdict}, with {} stops", stops::take_count());
        let again = format!("To repeat it, pass --rounds 1 --seed {seed}");
        failures.extend(failure.map(|error| format!("round {round}: {error}\n{again}")));
    }
    run::all_passed(failures).inspect(|()| println!("all {rounds} rounds passed"))
}

impl Tests {
    fn prepare(options: &Options) -> Result<Self> {
        if options.files.is_empty() && options.changed_since.is_none() {
            return run_lanes(PREPARE_TEST).map(|()| Self::Main);
        }
        let named =
            options.files.iter().map(|it| Selector::parse(it)).collect::<Result<Vec<_>>>()?;
        let changed =
            options.changed_since.as_deref().map_or(Ok(Vec::new()), Selector::changed_since)?;
        let selectors: Vec<_> = named.iter().chain(&changed).collect();
        let pytest = selectors.iter().filter(|it| it.is_pytest());
        let pytest_arguments: Vec<_> = pytest.map(|it| it.pytest_argument()).collect();
        let mut steps = vec![&SERVERS, &BUILD];
        if !pytest_arguments.is_empty() {
            steps.extend([&WHEEL, &TUTORIAL]);
        }
        run_lanes(&[Lane::Foreground(&steps)])?;

        let binaries = test_binaries(Suite::Rest)?;
        let mut rust = batches_of(Suite::Main, binaries)?;
        rust.extend(batches_of(Suite::Rest, binaries)?);
        for Batch { binary, tests, .. } in &mut rust {
            tests.retain(|test| selectors.iter().any(|it| it.selects(binary, test)));
        }
        let has_tests = |selector: &&Selector| {
            let selects =
                |it: &Batch| it.tests.iter().any(|test| selector.selects(it.binary, test));
            selector.is_pytest() || rust.iter().any(selects)
        };
        if let Some(selector) = named.iter().find(|it| !has_tests(it)) {
            return Err(format!("{} has no such test", selector.file()));
        }
        let count: usize = rust.iter().map(|batch| batch.tests.len()).sum();
        println!("{count} tests of Rust, and {} files of Python", pytest_arguments.len());
        Ok(Self::Selected { rust, pytest_arguments })
    }

    fn run(&self) -> Result {
        let Self::Selected { rust, pytest_arguments } = self else {
            let main_rust = || run_with_stops(&batches(Suite::Main)?);
            let rust = Step::new("rust", "the main tests, with stops", &[], main_rust);
            let python = Step::new("python", "the main tests, with stops", &[], python::stress);
            return run_lanes(&[Lane::Foreground(&[&rust]), Lane::Foreground(&[&python])]);
        };
        // One after the other, as in the gate.
        let mut failures = Vec::from_iter(run::report_step("rust", || run_with_stops(rust)).err());
        if !pytest_arguments.is_empty() {
            failures.extend(
                run::report_step("python", || python::selected_tests(pytest_arguments)).err(),
            );
        }
        run::all_passed(failures)
    }
}

/// A stop hits a whole process, so the exempt tests of each binary get a process of their own. Only
/// the main tests are stopped, because the others may have upper bounds on wall time.
fn run_with_stops(batches: &[Batch]) -> Result {
    let split = |batch: &Batch| {
        let is_stopped = |test: &&&str| batch.suite == Suite::Main && !is_exempt(test);
        let (stopped, exempt) = batch.tests.iter().partition(is_stopped);
        [Batch { tests: stopped, with_stops: true, ..*batch }, Batch { tests: exempt, ..*batch }]
    };
    let batches: Vec<_> = batches.iter().flat_map(split).collect();
    let outcomes = [
        binaries::run_all(&Load::OnlyComputes.select(&batches)),
        binaries::run_all(&Load::Light.select(&batches)),
        binaries::run_alone(&Load::Heavy.select(&batches)),
        binaries::run_alone(&Load::Slow.select(&batches)),
    ];
    run::all_passed(outcomes.into_iter().filter_map(Result::err).collect())
}

fn is_exempt(test: &str) -> bool {
    test.rsplit("::").skip(1).any(|module| EXEMPT_MODULES.contains(&module))
}
