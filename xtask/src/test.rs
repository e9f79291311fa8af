//! `cargo xtask test`: the gate. Everything that has to hold before a change goes in.

mod binaries;

use std::process::Command;
use std::sync::OnceLock;
use std::time::Instant;

use crate::args::Args;
use crate::run::{self, Result, cargo};
use crate::{check, demo, matrix, python, servers, site, slow};
use binaries::Binary;

/// One step of the gate.
struct Step {
    name: &'static str,
    /// What it shows, for the progress line.
    about: &'static str,
    run: fn() -> Result,
}

const SERVERS: Step =
    Step { name: "servers", about: "fetch the servers to test against", run: all_servers };

/// Steps that mostly wait for leases and servers.
const WAITING: &[Step] = &[
    Step { name: "unit", about: "unit and integration tests", run: tests },
    Step { name: "chaos", about: "holders killed at random, short", run: short_chaos },
    Step { name: "python", about: "tests of the Python package", run: python::test },
];

/// Steps that mostly compile. They run beside [`WAITING`], on the CPU time that it leaves.
const COMPILING: &[Step] = &[
    Step { name: "wheel", about: "build the Python package, ruff, mypy", run: python::check },
    Step { name: "check", about: "format, clippy, docs, import direction", run: check::command },
    Step { name: "doc", about: "examples in the documentation, and its site", run: documents },
];

const DEMO: Step =
    Step { name: "demo", about: "eight processes, one key, for a second", run: short_demo };

/// Runs all the steps, or the one that `--only` names, or the matrix.
pub(crate) fn command(mut args: Args) -> Result {
    let (only, is_matrix) = (args.option::<String>("--only")?, args.flag("--matrix"));
    args.end()?;
    signals_are_heard()?;
    if is_matrix {
        return matrix::command();
    }
    match only {
        Some(name) => steps().find(|step| step.name == name).ok_or_else(no_such_step)?.run(),
        None => all(),
    }
}

fn steps() -> impl Iterator<Item = &'static Step> {
    [&SERVERS].into_iter().chain(WAITING).chain(COMPILING).chain([&DEMO])
}

/// Runs every step, also after a failure, so that one run shows all that is wrong.
fn all() -> Result {
    let start = Instant::now();
    SERVERS.run()?;
    println!("building the tests");
    // Before the other steps, which would hold Cargo's lock.
    test_binaries()?;
    let failures = |steps: &[Step]| steps.iter().filter_map(|step| step.run().err()).collect();
    let mut failed: Vec<String> = std::thread::scope(|scope| {
        let compiling = scope.spawn(|| {
            // On Linux the priority is this thread's own, and its children inherit it.
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(19);
            failures(COMPILING)
        });
        let waiting: Vec<_> = failures(WAITING);
        [waiting, compiling.join().expect("no step panics")].concat()
    });
    failed.extend(DEMO.run().err());
    if !failed.is_empty() {
        return Err(failed.join("\n"));
    }
    println!("all {} steps passed in {} s", steps().count(), start.elapsed().as_secs());
    Ok(())
}

/// Background jobs of a script ignore SIGINT and SIGQUIT, and so do their children: the tests of
/// signals would wait forever.
fn signals_are_heard() -> Result {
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

impl Step {
    fn run(&self) -> Result {
        let name = self.name;
        println!("{name}: {}", self.about);
        let start = Instant::now();
        let outcome = (self.run)();
        let seconds = start.elapsed().as_secs();
        println!("{name}: {}, {seconds} s", if outcome.is_ok() { "ok" } else { "FAILED" });
        outcome
            .map_err(|why| format!("{why}\n{name} FAILED. Again: cargo xtask test --only {name}"))
    }
}

fn all_servers() -> Result {
    servers::install_in_ci()?;
    servers::command()
}

/// Built once, however many steps ask.
fn test_binaries() -> Result<&'static [Binary]> {
    static BUILT: OnceLock<Result<Vec<Binary>>> = OnceLock::new();
    let targets = ["--lib", "--bins", "--tests", "--examples"];
    let built = BUILT.get_or_init(|| binaries::build(cargo_test().args(targets)));
    built.as_deref().map_err(String::clone)
}

fn tests() -> Result {
    binaries::run_all(test_binaries()?)
}

fn documents() -> Result {
    run::run(cargo_test().arg("--doc"))?;
    site::command()
}

/// With the features that no crate of the workspace switches on: their tests would be empty. The
/// Python crate links against an interpreter, and its tests are Python's.
fn cargo_test() -> Command {
    let mut cargo = cargo();
    cargo.args(["test", "--quiet", "--workspace", "--exclude", "redismutex-python"]);
    cargo.args(["--features", "redismutex/metrics,redismutex/tokio-util,redismutex/tracing"]);
    cargo
}

fn short_chaos() -> Result {
    let chaos = test_binaries()?.iter().find(|binary| binary.name == "chaos");
    slow::short_chaos(&mut chaos.ok_or("there is no test binary `chaos`")?.command())
}

fn short_demo() -> Result {
    demo::command(&demo::Options { seconds: 1.0, ..demo::Options::default() })
}
