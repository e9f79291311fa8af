//! `cargo xtask test` and `cargo xtask ci`: together the gate, which every change must pass.

mod binaries;
pub(crate) mod other_unix;
mod partition;
mod signals;
mod stress;

use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

pub(crate) use binaries::{JOBS, THREADS};
pub(crate) use partition::Suite;
pub(crate) use stress::command as stress;

use crate::run::{self, Result, WORKSPACE, cargo};
use crate::{check, demo, generics, python, recovery, servers, site, slow, toolchain};
use binaries::{Batch, TestBinary};

struct Step {
    name: &'static str,
    about: &'static str,
    run: fn() -> Result,
}

/// Two lists of steps that run side by side.
type Lanes = [&'static [Step]; 2];

const PREPARE_TEST: Lanes = [
    &[Step {
        name: "build",
        about: "compile the Python extension and the main tests",
        run: || python::build_extension().and_then(|()| build(Suite::Main)),
    }],
    &[Step { name: "venv", about: "install pytest", run: || python::prepare(Suite::Main) }],
];

const TEST: Lanes = [
    &[Step {
        name: "rust",
        about: "unit tests, contract, compat, command line",
        run: || binaries::run_all(&batches(Suite::Main)?),
    }],
    &[Step { name: "python", about: "the main tests of Python", run: python::main_tests }],
];

const PREPARE_CI: Lanes = [
    &[Step { name: "build", about: "compile all tests", run: || build(Suite::Rest) }],
    &[
        Step { name: "tools", about: "install Debian's tools", run: servers::install_tools },
        Step { name: "servers", about: "fetch the servers", run: servers::command },
        Step { name: "venv", about: "install frameworks", run: || python::prepare(Suite::Rest) },
    ],
];

/// The first lane mostly waits for leases and servers, and the second mostly compiles.
const CI: Lanes = [
    &[
        Step {
            name: "rust",
            about: "simulation, other topologies and servers, faults, the rest of the command line",
            run: || binaries::run_all(&batches(Suite::Rest)?),
        },
        Step { name: "chaos", about: "holders killed at random, short", run: short_chaos },
        Step { name: "demo", about: "eight processes, one key, for a second", run: short_demo },
        Step {
            name: "python",
            about: "frameworks, older clients and the other tests of Python",
            run: python::other_tests,
        },
        Step {
            name: "recovery",
            about: "old clients lock again after a fault, a few rows",
            run: recovery::gate_rows,
        },
    ],
    &[
        Step { name: "wheel", about: "build the Python package", run: python::install },
        Step { name: "lint", about: "ruff and mypy", run: python::check },
        Step {
            name: "check",
            about: "format, clippy, docs, import direction",
            run: check::command,
        },
        Step {
            name: "generics",
            about: "a user's crate does not compile the engine again",
            run: generics::check,
        },
        Step { name: "doc", about: "examples in the documentation, and its site", run: documents },
        Step {
            name: "oldest-rust",
            about: "compile everything with the oldest Rust",
            run: toolchain::check_oldest,
        },
    ],
];

const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// The names of the steps in progress.
static RUNNING: Mutex<Vec<&str>> = Mutex::new(Vec::new());

/// Runs the steps of `suite`, or only the one that `only` names.
pub(crate) fn command(suite: Suite, only: Option<&str>) -> Result {
    let (prepare, mut lanes) = match suite {
        Suite::Main => (PREPARE_TEST, TEST),
        Suite::Rest => (PREPARE_CI, CI),
    };
    if let Some(name) = only {
        let step = steps(lanes).find(|step| step.name == name).ok_or_else(|| {
            let names: Vec<_> = steps(lanes).map(|step| step.name).collect();
            format!("--only takes one of: {}", names.join(", "))
        })?;
        lanes = [std::slice::from_ref(step), &[]];
    }
    signals::reset_for_children()?;
    let start = Instant::now();
    // A missing Python or server should not have to wait for minutes of compiling.
    python::check_interpreter(suite)?;
    servers::main_server()?;
    run_lanes(prepare, false)?;
    let outcome = run_lanes(lanes, suite == Suite::Rest);
    if outcome.is_ok() {
        println!("passed in {} s", start.elapsed().as_secs());
    }
    if suite == Suite::Main {
        println!("\nLeft to `cargo xtask ci`:");
        steps(CI).for_each(|step| println!("  {:<11} {}", step.name, step.about));
    }
    outcome.map_err(|failures| format!("{failures}\nTo repeat one step, add --only STEP."))
}

/// Builds and runs the main Rust tests of the packages that the command `cargo_test` selects.
pub(crate) fn main_tests_of(cargo_test: &mut Command) -> Result {
    signals::reset_for_children()?;
    servers::main_server()?;
    let binaries = binaries::build(cargo_test.args(partition::main_targets()))?;
    binaries::run_all(&batches_of(Suite::Main, binaries.leak())?)
}

fn steps(lanes: Lanes) -> impl Iterator<Item = &'static Step> {
    lanes.into_iter().flatten()
}

/// Runs every step, even after a failure. If `second_yields`, that lane has the lowest priority.
fn run_lanes([first, second]: Lanes, second_yields: bool) -> Result {
    let failures = |lane: &[Step]| lane.iter().filter_map(|step| step.run().err()).collect();
    let failures: [Vec<_>; 2] = thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                println!("  still running: {}", RUNNING.lock().expect("no step panics").join(", "));
            }
        });
        let second = scope.spawn(|| {
            // On Linux the priority belongs to the thread, and child processes inherit it.
            if second_yields && cfg!(target_os = "linux") {
                let _ = rustix::process::nice(19);
            }
            failures(second)
        });
        [failures(first), second.join().expect("no step panics")]
    });
    run::all_passed(failures.concat())
}

impl Step {
    fn run(&self) -> Result {
        let name = self.name;
        let start = Instant::now();
        println!("{name}: {}", self.about);
        RUNNING.lock().expect("no step panics").push(name);
        let outcome = (self.run)();
        RUNNING.lock().expect("no step panics").retain(|other| *other != name);
        run::report_step(name, start, outcome)
    }
}

fn build(suite: Suite) -> Result {
    test_binaries(suite).map(drop)
}

/// The binaries that have tests of `suite`. The first call builds them, and for [`Suite::Rest`]
/// also the examples.
fn test_binaries(suite: Suite) -> Result<&'static [TestBinary]> {
    static BUILT: [OnceLock<Result<Vec<TestBinary>>>; 2] = [const { OnceLock::new() }; 2];
    let build = || binaries::build(cargo_test().args(suite.cargo_targets()));
    BUILT[suite as usize].get_or_init(build).as_deref().map_err(String::clone)
}

/// The Rust tests of `suite`, one batch for each binary.
fn batches(suite: Suite) -> Result<Vec<Batch>> {
    batches_of(suite, test_binaries(suite)?)
}

fn batches_of(suite: Suite, binaries: &'static [TestBinary]) -> Result<Vec<Batch>> {
    partition::check(binaries)?;
    let batch = |binary: &'static TestBinary| {
        let tests = binary.tests.iter().filter(|test| Suite::of(binary, test) == suite);
        Batch { binary, suite, tests: tests.map(String::as_str).collect(), with_stops: false }
    };
    Ok(binaries.iter().map(batch).collect())
}

fn documents() -> Result {
    run::run(cargo_test().arg("--doc"))?;
    site::command()
}

fn cargo_test() -> Command {
    let mut cargo = cargo();
    cargo.args(["test", "--quiet"]).args(WORKSPACE.split(' '));
    cargo
}

fn short_chaos() -> Result {
    let chaos = test_binaries(Suite::Rest)?.iter().find(|binary| binary.name == "chaos");
    slow::short_chaos(&mut chaos.ok_or("there is no test binary `chaos`")?.command())
}

fn short_demo() -> Result {
    let worker = Some(run::built()?.join("debug").join(demo::WORKER));
    demo::command(&demo::Options { seconds: 1.0, worker, ..demo::Options::default() })
}
