//! Runs the workspace's test binaries side by side.
//!
//! `cargo test` runs one binary at a time, and each ends with a few tests that only wait for a
//! lease or a failover. Overlapping the binaries hides those waits.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

use super::Suite;
use crate::cpu::Meter;
use crate::run::{self, Result, program};

/// `JOBS` test binaries run at once, each with `THREADS` test threads.
pub(crate) const JOBS: usize = 3;
pub(crate) const THREADS: &str = "6";

/// The slowest binaries start first, so that none runs alone at the end.
const SLOWEST: &[&str] = &[
    "tools",
    "jobs",
    "pause",
    "topologies",
    "stopping",
    "server_states",
    "contract",
    "safety",
    "faults",
    "failovers",
    "once",
    "requests",
    "endings",
    "subscribers",
];

pub(super) struct TestBinary {
    /// The name of the Cargo target, such as `contract` for `tests/contract/main.rs`.
    pub(super) name: String,
    /// Whether it has the unit tests of a library or a program.
    pub(super) is_unit: bool,
    /// The names of its tests, the ignored ones included.
    pub(super) tests: Vec<String>,
    executable: PathBuf,
    pub(super) package: PathBuf,
    /// A program that prepares the host, and then runs its arguments.
    pub(super) launcher: Option<PathBuf>,
}

/// Tests of one binary that run in one process.
pub(super) struct Batch {
    pub(super) binary: &'static TestBinary,
    pub(super) suite: Suite,
    pub(super) tests: Vec<&'static str>,
    pub(super) with_stops: bool,
}

/// Builds the test binaries that the command `cargo_test` selects, and returns the slowest first.
pub(super) fn build(cargo_test: &mut Command) -> Result<Vec<TestBinary>> {
    cargo_test.args(["--no-run", "--message-format=json-render-diagnostics"]);
    let (true, messages) = run::capture_stdout(cargo_test)? else {
        return Err("the tests do not build".to_owned());
    };
    let mut binaries: Vec<_> = messages.lines().filter_map(TestBinary::parse).collect();
    for binary in &mut binaries {
        let list = run::quietly(binary.command().args(["--list", "--format=terse"]))?;
        binary.tests.extend(list.lines().filter_map(|it| Some(it.strip_suffix(": test")?.into())));
    }
    binaries
        .sort_by_key(|it| SLOWEST.iter().position(|name| *name == it.name).unwrap_or(usize::MAX));
    if binaries.is_empty() { Err("cargo named no test binary".to_owned()) } else { Ok(binaries) }
}

/// Runs all batches, even after a failure.
pub(super) fn run_all(batches: &[Batch]) -> Result {
    run_side_by_side(batches, JOBS, THREADS)
}

/// As [`run_all`], but one test at a time.
pub(super) fn run_alone(batches: &[Batch]) -> Result {
    run_side_by_side(batches, 1, "1")
}

fn run_side_by_side(batches: &[Batch], jobs: usize, threads: &str) -> Result {
    // Without any name, a binary would run all its tests.
    let batches = batches.iter().filter(|batch| !batch.tests.is_empty());
    let queue = Mutex::new(batches);
    let failed = Mutex::new(Vec::new());
    let next = || queue.lock().expect("no worker panics").next();
    let meter = Meter::current();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(batch) = next() {
                    if let Err(why) = meter.during(|| batch.run(threads)) {
                        failed.lock().expect("no worker panics").push(why);
                    }
                }
            });
        }
    });
    run::all_passed(failed.into_inner().expect("no worker panics"))
}

impl TestBinary {
    /// Reads a `compiler-artifact` message of Cargo. `None` unless it names a test binary.
    fn parse(message: &str) -> Option<Self> {
        let field = |name: &str| message.split_once(&format!("\"{name}\":\""))?.1.split('"').next();
        let profile = message.split_once("\"profile\":{")?.1.split('}').next()?;
        profile.contains("\"test\":true").then_some(())?;
        Some(Self {
            name: field("name")?.to_owned(),
            is_unit: !message.contains(r#""kind":["test"]"#),
            tests: Vec::new(),
            executable: field("executable")?.into(),
            package: Path::new(field("manifest_path")?).parent()?.to_owned(),
            launcher: None,
        })
    }

    /// The binary in the directory and environment that `cargo test` would give it.
    pub(super) fn command(&self) -> Command {
        let mut command = program(self.launcher.as_ref().unwrap_or(&self.executable));
        if self.launcher.is_some() {
            command.arg(&self.executable);
        }
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        command
    }
}

impl Batch {
    fn run(&self, threads: &str) -> Result {
        let mut command = self.binary.command();
        let start = Instant::now();
        command.args(["--show-output", "--exact"]).args(&self.tests);
        self.suite.choose_server(command.env("RUST_TEST_THREADS", threads))?;
        self.suite.forbid_tools(&mut command);
        let package = self.binary.package.file_name().unwrap_or_default().display();
        let name = format!("{package} {}", self.binary.name);
        let (outcome, text) = run::tests(&name, &mut command, self.with_stops)?;
        outcome.inspect_err(|_| println!("{}", &text[text.find("\nfailures:").unwrap_or(0)..]))?;
        let result =
            text.lines().rfind(|line| line.starts_with("test result:")).unwrap_or_default();
        let counts = result.split("; 0 measured").next().unwrap_or_default();
        println!("  {name}: {counts}; {} s", start.elapsed().as_secs());
        if let count @ 1.. = text.matches(run::NOT_APPLICABLE).count() {
            println!("    {count} of the ignored tests do not apply to their topology");
        }
        // Show the notices of tests that lack a server or a tool.
        let skipped = text.lines().filter(|it| {
            [": not run", "left out", "NOT TESTED"].iter().any(|mark| it.contains(mark))
        });
        for line in skipped.collect::<BTreeSet<_>>() {
            println!("    {line}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::TestBinary;

    #[test]
    fn only_test_executables_are_taken_from_cargo_messages() {
        let message = r#"{"reason":"compiler-artifact","manifest_path":"/p/Cargo.toml","target":{"kind":["test"],"name":"contract","test":true},"profile":{"test":true},"executable":"/t/contract-1"}"#;
        let binary = TestBinary::parse(message).expect("it is a test");
        assert_eq!((&*binary.name, binary.package.to_str()), ("contract", Some("/p")));
        assert!(!binary.is_unit);
        assert!(
            TestBinary::parse(&message.replace(r#"{"test":true}"#, r#"{"test":false}"#)).is_none()
        );
    }
}
