//! `cargo xtask test` and `cargo xtask ci`: together the gate, which every change must pass.

mod binaries;
pub(crate) mod jobs;
pub(crate) mod other_unix;
mod partition;
mod selection;
mod signals;
mod steps;
mod stress;
mod times;

use std::process::Command;
use std::sync::OnceLock;
use std::time::Instant;

use clap::builder::{PossibleValue, PossibleValuesParser};

pub(crate) use binaries::{JOBS, THREADS};
pub(crate) use partition::Suite;
pub(crate) use signals::reset_for_children as reset_signals_for_children;
pub(crate) use stress::{Options as StressOptions, command as stress};

use crate::run::{self, Result, THREAD_MODELS_PACKAGE, WORKSPACE, cargo};
use crate::{check, demo, generics, python, servers, site, slow};
use binaries::{Batch, TestBinary};
use partition::Load;
use steps::Lane::{self, Background, Foreground};
use steps::{Step, run_lanes};

const SLOW_COMMAND: &str = "cargo xtask slow tests";

/// Lanes that run at the same time. The next stage begins when all of them have ended.
type Stage = &'static [Lane<'static>];

static PREPARE_TEST: Stage = &[Foreground(&[&MAIN_BUILD]), Foreground(&[&MAIN_VENV])];
static TEST: [Stage; 2] = [PREPARE_TEST, &[Foreground(&[&MAIN_RUST]), Foreground(&[&MAIN_PYTHON])]];

static CI: [Stage; 2] = [PREPARE_CI, CHECK_CI];
static PREPARE_CI: Stage =
    &[Foreground(&[&WHEEL, &TUTORIAL]), Foreground(&[&TOOLS, &SERVERS, &LINT])];
/// The tests on real servers take turns, because together they would break their time limits. The
/// steps that only compute use the time for which those tests wait.
static CHECK_CI: Stage = &[
    Foreground(&[&PYTHON, &PYTHON_TIMED, &RUST, &RUST_HEAVY, &CHAOS, &DEMO, &DOC]),
    Background(&[&BUILD, &CHECK, &GENERICS]),
    Background(&[&SIMULATION, &THREAD_MODELS]),
];

static SLOW: [Stage; 2] = [
    &[Foreground(&[&SERVERS, &WHEEL, &BUILD])],
    &[Foreground(&[&SLOW_RUST, &SLOW_PYTHON, &OLDER_CLIENTS, &SITE])],
];

static MAIN_BUILD: Step =
    Step::new("build", "compile the Python extension and the main tests", &[], || {
        python::build_extension().and_then(|()| build(Suite::Main))
    });
static MAIN_VENV: Step = Step::new("venv", "install pytest", &[], || python::prepare(Suite::Main));
static MAIN_RUST: Step =
    Step::new("rust", "unit tests, contract, compat, command line", &[], || {
        binaries::run_all(&batches(Suite::Main)?)
    });
static MAIN_PYTHON: Step =
    Step::new("python", "the main tests of Python", &[&MAIN_BUILD], python::main_tests);

static LINT: Step = Step::new("lint", "format, ruff, links, import direction", &[], check::lint);
static WHEEL: Step =
    Step::new("wheel", "build the Python package, and check its stubs", &[], python::install);
static TUTORIAL: Step =
    Step::new("tutorial", "compile the tutorial's programs", &[], python::build_tutorial);
static TOOLS: Step = Step::new("tools", "install Debian's tools", &[], servers::install_tools);
static SERVERS: Step = Step::new("servers", "fetch the servers", &[&TOOLS], servers::command);
static BUILD: Step = Step::new("build", "compile all tests", &[], || build(Suite::Rest));
static PYTHON: Step = Step::new(
    "python",
    "frameworks and the other tests of Python",
    &[&SERVERS, &WHEEL, &TUTORIAL],
    python::other_tests,
);
static PYTHON_TIMED: Step = Step::new(
    "python-timed",
    "Python's tests with the mark `timed`",
    &[&SERVERS, &WHEEL, &TUTORIAL],
    python::other_timed_tests,
);
static RUST: Step = Step::new(
    "rust",
    "other topologies and servers, faults, the rest of the command line",
    &[&SERVERS, &BUILD],
    || binaries::run_all(&other_batches(Load::Light)?),
);
static RUST_HEAVY: Step = Step::new(
    "rust-heavy",
    "crowds of locks and clients, one test at a time",
    &[&SERVERS, &BUILD],
    || binaries::run_alone(&other_batches(Load::Heavy)?),
);
static SIMULATION: Step =
    Step::new("simulation", "the tests of the simulation", &[&TOOLS, &BUILD], || {
        binaries::run_all(&other_batches(Load::OnlyComputes)?)
    });
static THREAD_MODELS: Step =
    Step::new("loom", "the wake-ups between threads, in every order", &[], thread_models);
static CHAOS: Step =
    Step::new("chaos", "holders killed at random, short", &[&SERVERS, &BUILD], short_chaos);
static DEMO: Step =
    Step::new("demo", "eight processes, one key, for a second", &[&BUILD], short_demo);
static CHECK: Step =
    Step::new("check", "mypy, clippy, ShellCheck, API docs", &[&TOOLS], check::analyze);
static GENERICS: Step =
    Step::new("generics", "a user's crate does not compile the engine again", &[], generics::check);
static DOC: Step = Step::new("doc", "examples in the documentation", &[&SERVERS], doc_tests);
static SITE: Step = Step::new("site", "build the manual's site", &[], site::command);

static SLOW_RUST: Step = Step::new("rust", "the list `SLOW` of partition.rs", &[], || {
    binaries::run_alone(&other_batches(Load::Slow)?)
});
static SLOW_PYTHON: Step =
    Step::new("python", "Python's tests with the mark `slow`", &[], python::slow_tests);
static OLDER_CLIENTS: Step =
    Step::new("older-clients", "older versions of redis-py", &[], python::older_clients);

/// Runs the steps of `suite`, or only the one that `only` names and those that it needs.
pub(crate) fn command(suite: Suite, only: Option<&str>) -> Result {
    signals::reset_for_children()?;
    let outcome = match only {
        Some(name) => {
            let step = steps(suite).find(|step| step.name == name).expect("clap checks the name");
            run_lanes(&[Foreground(&[step])])
        }
        None => run_whole(suite),
    };
    times::report(suite.command())?;
    outcome
}

fn run_whole(suite: Suite) -> Result {
    let start = Instant::now();
    // A missing Python or server should not have to wait for minutes of compiling.
    python::check_interpreter(suite)?;
    servers::main_server()?;
    let outcome = run_stages(stages(suite), run_lanes);
    if outcome.is_ok() {
        println!("passed in {} s", start.elapsed().as_secs());
    }
    match suite {
        Suite::Main => name_steps_left_to(Suite::Rest.command(), &CI),
        Suite::Rest => name_steps_left_to(SLOW_COMMAND, &SLOW[1..]),
    }
    outcome.map_err(|failures| format!("{failures}\nTo repeat one step, add --only STEP."))
}

fn name_steps_left_to(command: &str, stages: &'static [Stage]) {
    println!("\nLeft to `{command}`:");
    steps_of(stages).for_each(|step| println!("  {:<14} {}", step.name, step.about));
}

/// Runs the tests that are written like those of the gate, but take too long for it.
pub(crate) fn slow_tests() -> Result {
    signals::reset_for_children()?;
    let outcome = run_stages(&SLOW, run_lanes);
    times::report(SLOW_COMMAND)?;
    outcome
}

/// The values of `--only`.
pub(crate) fn step_names(suite: Suite) -> PossibleValuesParser {
    steps(suite).map(|step| PossibleValue::new(step.name).help(step.about)).into()
}

/// Builds and runs the main Rust tests of the packages that the command `cargo_test` selects.
pub(crate) fn main_tests_of(cargo_test: &mut Command) -> Result {
    signals::reset_for_children()?;
    servers::main_server()?;
    let binaries = binaries::build(cargo_test.args(partition::main_targets()))?;
    binaries::run_all(&batches_of(Suite::Main, binaries.leak())?)
}

fn stages(suite: Suite) -> &'static [Stage] {
    match suite {
        Suite::Main => &TEST,
        Suite::Rest => &CI,
    }
}

/// The first stage prepares the others. Those all run, so that one run shows every failure.
fn run_stages(stages: &[Stage], run_stage: impl Fn(Stage) -> Result) -> Result {
    let (preparation, others) = stages.split_first().expect("a suite has stages");
    run_stage(preparation)?;
    run::all_passed(others.iter().filter_map(|stage| run_stage(stage).err()).collect())
}

fn steps(suite: Suite) -> impl Iterator<Item = &'static Step> {
    steps_of(stages(suite))
}

fn steps_of(stages: &'static [Stage]) -> impl Iterator<Item = &'static Step> {
    stages.iter().copied().flatten().flat_map(|lane| lane.steps()).copied()
}

fn other_batches(load: Load) -> Result<Vec<Batch>> {
    batches(Suite::Rest).map(|batches| load.select(&batches))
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
    partition::check(suite, binaries)?;
    let batch = |binary: &'static TestBinary| {
        let tests = binary.tests.iter().filter(|test| Suite::of(binary, test) == suite);
        Batch { binary, suite, tests: tests.map(String::as_str).collect(), with_stops: false }
    };
    Ok(binaries.iter().map(batch).collect())
}

fn doc_tests() -> Result {
    run::run(cargo_test().arg("--doc"))
}

fn thread_models() -> Result {
    run::run(cargo().args(["test", "--quiet"]).args(THREAD_MODELS_PACKAGE.split(' ')))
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
    demo::command(&demo::Options::short(run::built()?.join("debug").join(demo::WORKER)))
}
