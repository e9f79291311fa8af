//! Runs the workspace's test binaries side by side.
//!
//! `cargo test` runs one binary at a time, and each ends with a few tests that only wait for a
//! lease or a failover. Overlapping the binaries hides those waits.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use crate::run::{self, Result, program};

/// `JOBS` test binaries run at once, each with `THREADS` test threads.
const JOBS: usize = 3;
const THREADS: &str = "5";

/// The slowest binaries start first, so that none runs alone at the end.
const SLOWEST: &[&str] = &[
    "macro_errors",
    "topologies",
    "pause",
    "table",
    "hygiene",
    "safety",
    "subscribers",
    "tools",
    "contract",
    "tls",
    "failovers",
    "faults",
    "server_states",
];

pub(super) struct TestBinary {
    /// The name of the Cargo target, such as `contract` for `tests/contract/main.rs`.
    pub(super) name: String,
    /// Only tests with this in their name run.
    pub(super) filter: &'static str,
    executable: PathBuf,
    package: PathBuf,
}

/// Builds the test binaries that the command `cargo_test` selects, and returns the slowest first.
pub(super) fn build(cargo_test: &mut Command) -> Result<Vec<TestBinary>> {
    cargo_test.args(["--no-run", "--message-format=json-render-diagnostics"]);
    let output = cargo_test.stderr(Stdio::inherit()).output();
    let output = output.ok().filter(|it| it.status.success()).ok_or("the tests do not build")?;
    let messages = String::from_utf8_lossy(&output.stdout);
    let mut binaries: Vec<_> = messages.lines().filter_map(TestBinary::parse).collect();
    binaries
        .sort_by_key(|it| SLOWEST.iter().position(|name| *name == it.name).unwrap_or(usize::MAX));
    if binaries.is_empty() { Err("cargo named no test binary".to_owned()) } else { Ok(binaries) }
}

/// Runs all binaries, even after a failure.
pub(super) fn run_all(binaries: &[TestBinary]) -> Result {
    let (queue, failed) = (Mutex::new(binaries.iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no worker panics").next();
    std::thread::scope(|scope| {
        for _ in 0..JOBS {
            scope.spawn(|| {
                while let Some(binary) = next() {
                    if let Err(why) = binary.run() {
                        failed.lock().expect("no worker panics").push(why);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().expect("no worker panics");
    if failed.is_empty() { Ok(()) } else { Err(failed.join("\n")) }
}

impl TestBinary {
    /// Reads a `compiler-artifact` message of Cargo. `None` unless it names a test binary.
    fn parse(message: &str) -> Option<Self> {
        let field = |name: &str| message.split_once(&format!("\"{name}\":\""))?.1.split('"').next();
        let profile = message.split_once("\"profile\":{")?.1.split('}').next()?;
        profile.contains("\"test\":true").then_some(())?;
        Some(Self {
            name: field("name")?.to_owned(),
            filter: "",
            executable: field("executable")?.into(),
            package: Path::new(field("manifest_path")?).parent()?.to_owned(),
        })
    }

    /// The binary in the directory and environment that `cargo test` would give it.
    pub(super) fn command(&self) -> Command {
        let mut command = program(&self.executable);
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        command
    }

    fn run(&self) -> Result {
        let (mut command, start) = (self.command(), Instant::now());
        command.args(["--quiet", "--show-output", self.filter]).env("RUST_TEST_THREADS", THREADS);
        let name =
            format!("{} {}", self.package.file_name().unwrap_or_default().display(), self.name);
        let (outcome, text) = run::tests(&name, &mut command)?;
        outcome.inspect_err(|_| println!("{}", &text[text.find("\nfailures:").unwrap_or(0)..]))?;
        let result =
            text.lines().rfind(|line| line.starts_with("test result:")).unwrap_or_default();
        let counts = result.split("; 0 measured").next().unwrap_or_default();
        if counts.contains(" 0 passed") {
            return match self.filter {
                "" => Ok(()),
                filter => Err(format!("{name} has no test that matches `{filter}`")),
            };
        }
        println!("  {name}: {counts}; {} s", start.elapsed().as_secs());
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
        let message = r#"{"reason":"compiler-artifact","manifest_path":"/p/Cargo.toml","target":{"name":"contract","test":true},"profile":{"test":true},"executable":"/t/contract-1"}"#;
        let binary = TestBinary::parse(message).expect("it is a test");
        assert_eq!((&*binary.name, binary.package.to_str()), ("contract", Some("/p")));
        assert!(
            TestBinary::parse(&message.replace(r#"{"test":true}"#, r#"{"test":false}"#)).is_none()
        );
    }
}
