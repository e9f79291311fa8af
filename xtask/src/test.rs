//! `cargo xtask test`: the gate, which every change must pass.

mod binaries;

use std::process::Command;
use std::sync::OnceLock;
use std::time::Instant;

use crate::run::{self, Result, WORKSPACE, cargo};
use crate::{check, demo, matrix, python, servers, site, slow};
use binaries::TestBinary;

/// The part of the gate to run.
pub(crate) enum Scope {
    All,
    Quick,
    Only(String),
    Matrix,
}

/// One step of `cargo xtask test`.
struct GateStep {
    name: &'static str,
    about: &'static str,
    run: fn() -> Result,
}

const SERVERS: GateStep =
    GateStep { name: "servers", about: "fetch test servers and tools", run: servers_and_tools };

const UNIT: GateStep = GateStep { name: "unit", about: "unit and integration tests", run: tests };
const PYTHON: GateStep =
    GateStep { name: "python", about: "tests of the Python package", run: python::test };

const BUSY_LOOPS: usize = 2;

/// Steps that mostly wait for leases and servers.
const WAITING: &[GateStep] = &[
    UNIT,
    GateStep { name: "chaos", about: "holders killed at random, short", run: short_chaos },
    GateStep { name: "demo", about: "eight processes, one key, for a second", run: short_demo },
    PYTHON,
];

/// Steps that mostly compile. They run in parallel with [`WAITING`], at a lower CPU priority.
const COMPILING: &[GateStep] = &[
    GateStep { name: "wheel", about: "build the Python package, ruff, mypy", run: python::check },
    GateStep {
        name: "check",
        about: "format, clippy, docs, import direction",
        run: check::command,
    },
    GateStep { name: "doc", about: "examples in the documentation, and its site", run: documents },
];

const QUICK: &[GateStep] = &[
    GateStep { name: "style", about: "format, links, import direction", run: check::quick },
    GateStep { name: "rust", about: "libraries, contract, simulation, compat", run: quick_tests },
    GateStep { name: "python", about: "core tests of the Python package", run: python::quick_test },
];

/// The integration tests of `--quick`: a Cargo target and a filter for its test names.
const QUICK_TARGETS: &[(&str, &str)] =
    &[("contract", "one_server::"), ("promises", ""), ("released", "")];

const LEFT_OUT_OF_QUICK: &str = "\
Left out (`cargo xtask test` runs them): clippy, rustdoc, ruff, mypy, doc tests, the site, the
command line, other topologies and server versions, faults, failovers, mutants, chaos, the demo,
the other Rust integration tests, and most Python tests.";

pub(crate) fn command(scope: Scope) -> Result {
    check_signal_dispositions()?;
    let start = Instant::now();
    let failures = match &scope {
        Scope::Matrix => return matrix::command(),
        Scope::Only(name) => {
            return steps().find(|step| step.name == name).ok_or_else(no_such_step)?.run();
        }
        Scope::Quick => quick(),
        Scope::All => all()?,
    };
    if !failures.is_empty() {
        return Err(failures.join("\n"));
    }
    println!("all steps passed in {} s", start.elapsed().as_secs());
    Ok(())
}

/// `cargo xtask stress`: repeats the Rust and the Python tests beside two busy loops. Every round
/// runs, even after a failure.
pub(crate) fn stress(rounds: u32) -> Result {
    check_signal_dispositions()?;
    SERVERS.run()?;
    test_binaries()?;
    python::install()?;
    for _ in 0..BUSY_LOOPS {
        // The threads end with this process.
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop();
            }
        });
    }
    let mut failures = Vec::new();
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        let failed = [UNIT, PYTHON].into_iter().filter_map(|step| step.run().err());
        failures.extend(failed.map(|error| format!("round {round}: {error}")));
    }
    if !failures.is_empty() {
        return Err(failures.join("\n"));
    }
    println!("all {rounds} rounds passed");
    Ok(())
}

fn steps() -> impl Iterator<Item = &'static GateStep> {
    [&SERVERS].into_iter().chain(WAITING).chain(COMPILING)
}

/// Runs every step, even after a failure, and returns the failures.
fn all() -> Result<Vec<String>> {
    SERVERS.run()?;
    println!("building the tests");
    // Build the tests first, because the compiling steps would hold Cargo's build lock.
    test_binaries()?;
    let failure = |step: &GateStep| {
        let error = step.run().err()?;
        Some(format!("{error}\nTo repeat it: cargo xtask test --only {}", step.name))
    };
    Ok(std::thread::scope(|scope| {
        let compiling = scope.spawn(|| {
            // On Linux the priority belongs to the thread, and child processes inherit it.
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(19);
            COMPILING.iter().filter_map(failure).collect()
        });
        let waiting: Vec<_> = WAITING.iter().filter_map(failure).collect();
        [waiting, compiling.join().expect("no step panics")].concat()
    }))
}

fn quick() -> Vec<String> {
    let failures = QUICK.iter().filter_map(|step| step.run().err()).collect();
    println!("{LEFT_OUT_OF_QUICK}");
    failures
}

/// Fails if SIGINT or SIGQUIT is ignored, as in a shell script's background job. The tests would
/// inherit that, and those that send these signals would wait forever.
fn check_signal_dispositions() -> Result {
    const INT_AND_QUIT: u64 = 0b110;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    match ignored.is_some_and(|mask| mask & INT_AND_QUIT != 0) {
        true => Err("SIGINT or SIGQUIT is ignored here, as in a background job: run `env --default-signal cargo xtask test`".into()),
        false => Ok(()),
    }
}

fn no_such_step() -> String {
    let names: Vec<_> = steps().map(|step| step.name).collect();
    format!("--only takes one of: {}", names.join(", "))
}

impl GateStep {
    fn run(&self) -> Result {
        let name = self.name;
        println!("{name}: {}", self.about);
        let start = Instant::now();
        let outcome = (self.run)();
        let seconds = start.elapsed().as_secs();
        println!("{name}: {}, {seconds} s", if outcome.is_ok() { "ok" } else { "FAILED" });
        outcome.map_err(|error| format!("{name} FAILED: {error}"))
    }
}

fn servers_and_tools() -> Result {
    servers::install_tools()?;
    servers::command()
}

/// The workspace's test binaries. The first call builds them, and also the examples.
fn test_binaries() -> Result<&'static [TestBinary]> {
    static BUILT: OnceLock<Result<Vec<TestBinary>>> = OnceLock::new();
    let built = BUILT.get_or_init(|| binaries::build(&mut cargo_test()));
    built.as_deref().map_err(String::clone)
}

fn tests() -> Result {
    binaries::run_all(test_binaries()?)
}

fn quick_tests() -> Result {
    let targets = QUICK_TARGETS.iter().flat_map(|(target, _)| ["--test", target]);
    let mut binaries = binaries::build(cargo_test().arg("--lib").args(targets))?;
    for binary in &mut binaries {
        let target = QUICK_TARGETS.iter().find(|(target, _)| *target == binary.name);
        binary.filter = target.map_or("", |(_, filter)| filter);
    }
    binaries::run_all(&binaries)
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
    let chaos = test_binaries()?.iter().find(|binary| binary.name == "chaos");
    slow::short_chaos(&mut chaos.ok_or("there is no test binary `chaos`")?.command())
}

fn short_demo() -> Result {
    test_binaries()?;
    let worker = Some(run::built()?.join("debug").join(demo::WORKER));
    demo::command(&demo::Options { seconds: 1.0, worker, ..demo::Options::default() })
}
