//! `cargo xtask slow matrix`: tests every topology on every server version, and writes the
//! results into `docs/internals/testing.md`.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::{fs, thread};

use crate::run::{self, Result, cargo, program, root};
use crate::servers::{Flavor, VARIABLE, fetch, install_advice, on_path, version};
use crate::test::{JOBS, THREADS};

/// A column's heading, test binary, and prefixes of test names. Without any, all its tests run.
type Column = (&'static str, &'static str, &'static [&'static str]);

const COLUMNS: &[Column] = &[
    ("one server", "contract", &["one_server::"]),
    ("Sentinel", "contract", &["sentinel::"]),
    ("cluster", "contract", &["cluster::"]),
    ("quorum", "contract", &["quorum_of_three::"]),
    ("topologies", "topologies", &[]),
    ("failover pause", "pause", &[]),
    ("batches", "safety", &["bursts::"]),
];

/// The columns that Kvrocks can run. The others need Sentinels, or Redis's cluster bus, replication
/// or ACL.
const KVROCKS_COLUMNS: &[&str] = &["one server", "quorum"];

/// The words by which a test says that it lacks a feature of the server, or a tool.
const LEFT_OUT_MARKS: &[&str] = &["left out", ": not run", "skipped:"];

/// The path of each test binary, by its name.
type Binaries = HashMap<String, PathBuf>;

/// Tests each server. Fails, and writes no table, if a test fails or a server is unavailable.
pub(crate) fn command() -> Result {
    let copies = run::built()?.join(format!("matrix-{}", std::process::id()));
    let table = copied_tests(&copies).and_then(|tests| table(&tests));
    let _ = fs::remove_dir_all(&copies);
    run::publish("internals/testing.md", "slow matrix", &table?)
}

fn table(tests: &Binaries) -> Result<String> {
    let mut failures = Vec::new();
    let servers = available_servers(&mut failures);
    let mut table = table_line("tests that pass", COLUMNS.iter().map(|column| column.0));
    table += &table_line("---", COLUMNS.iter().map(|_| "---"));
    for group in servers.chunks(JOBS) {
        let rows: Result<Vec<Row>> = thread::scope(|scope| {
            let jobs: Vec<_> = group
                .iter()
                .map(|(version, server)| scope.spawn(|| row(version, server, tests)))
                .collect();
            jobs.into_iter().map(|job| job.join().expect("no job panics")).collect()
        });
        for row in rows? {
            table += &row.line;
            failures.extend(row.failures);
        }
    }
    print!("\n{table}");
    if !failures.is_empty() {
        return Err(format!("failed:\n  {}", failures.join("\n  ")));
    }
    Ok(table)
}

/// The version and the program of each server that runs here. Each other server is a failure.
fn available_servers(failures: &mut Vec<String>) -> Vec<(String, PathBuf)> {
    let installed = ("a server on the PATH", on_path().ok_or_else(install_advice));
    let flavors = Flavor::ALL.iter().chain([&Flavor::KVROCKS]);
    let fetched = flavors.map(|flavor| (flavor.name, fetch(flavor)));
    let mut servers = Vec::new();
    for (name, server) in [installed].into_iter().chain(fetched) {
        match server.and_then(|server| Ok((version(&server)?, server))) {
            Ok(server) => servers.push(server),
            Err(why) => {
                let failure = format!("{name} is not available: {why}");
                println!("  {failure}");
                failures.push(failure);
            }
        }
    }
    servers
}

/// Builds the tests and copies them to `directory`, where no build during the run replaces them.
fn copied_tests(directory: &Path) -> Result<Binaries> {
    let mut tests = built_tests()?;
    for (name, path) in &mut tests {
        let copy = directory.join(name);
        let copied = fs::create_dir_all(directory).and_then(|()| fs::copy(&path, &copy));
        copied.map_err(|error| format!("cannot copy {}: {error}", path.display()))?;
        *path = copy;
    }
    Ok(tests)
}

fn built_tests() -> Result<Binaries> {
    let mut build = cargo();
    build.args(["test", "--no-run"]).args(run::WORKSPACE.split_whitespace());
    for (_, binary, _) in COLUMNS {
        build.args(["--test", binary]);
    }
    // Parse lines like `Executable tests/contract/main.rs (target/debug/…/contract-0123abcd)`.
    let built = run::output(&mut build)?;
    let paths = built.lines().filter_map(|line| Some(line.trim().rsplit_once('(')?.1));
    let paths = paths.filter_map(|path| Some(root().join(path.strip_suffix(')')?)));
    let name = |path: &PathBuf| Some(path.file_name()?.to_str()?.rsplit_once('-')?.0.to_owned());
    let tests: HashMap<_, _> = paths.filter_map(|path| Some((name(&path)?, path))).collect();
    match COLUMNS.iter().all(|(_, binary, _)| tests.contains_key(*binary)) {
        true => Ok(tests),
        false => Err(format!("the tests do not build:\n{built}")),
    }
}

/// One server's line of the table, and the tests that failed on it.
struct Row {
    line: String,
    failures: Vec<String>,
}

/// Runs the tests on one server.
fn row(version: &str, server: &Path, tests: &Binaries) -> Result<Row> {
    let mut failures = Vec::new();
    let mut cells = Vec::new();
    for (heading, binary, prefixes) in COLUMNS {
        if server.ends_with("kvrocks") && !KVROCKS_COLUMNS.contains(heading) {
            cells.push("not run".to_owned());
            continue;
        }
        let mut test = program(&tests[*binary]);
        test.current_dir(root().join("crates/redismutex")).args(*prefixes).env(VARIABLE, server);
        test.arg("--show-output").env("RUST_TEST_THREADS", THREADS);
        let output = run::output(&mut test)?;
        let results = TestResults::read(&output);
        if !output.contains("test result: ok") || results.passed == 0 {
            println!("{output}");
            let failed = results.failed.iter().map(|test| format!("{version}: {binary} {test}"));
            failures.extend(failed);
            if results.failed.is_empty() {
                failures.push(format!("{version}: {binary} failed"));
            }
        }
        let notices: String = results.notices.iter().map(|it| format!("\n    {it}")).collect();
        println!("  {version}, {heading}: {}{notices}", results.cell());
        cells.push(results.cell());
    }
    Ok(Row { line: table_line(version, cells.iter().map(String::as_str)), failures })
}

fn table_line<'a>(first: &str, cells: impl Iterator<Item = &'a str>) -> String {
    let cells: String = cells.map(|cell| format!(" {cell} |")).collect();
    format!("| {first} |{cells}\n")
}

/// The outcomes parsed from libtest's `test NAME ... ok` lines.
#[derive(Default)]
struct TestResults {
    passed: usize,
    not_applicable: usize,
    failed: Vec<String>,
    /// The tests that say that they were left out, wholly or in part. They do not count as passed.
    left_out: BTreeSet<String>,
    /// The lines that say why.
    notices: BTreeSet<String>,
}

impl TestResults {
    fn read(output: &str) -> Self {
        let mut results = Self::default();
        results.read_notices(output);
        for line in output.lines() {
            let Some((name, outcome)) =
                line.strip_prefix("test ").and_then(|it| it.split_once(" ... "))
            else {
                continue;
            };
            match outcome.trim() {
                "ok" if results.left_out.contains(name) => {}
                "ok" => results.passed += 1,
                outcome if outcome.starts_with(run::NOT_APPLICABLE) => results.not_applicable += 1,
                outcome if outcome.starts_with("ignored") => {}
                _ => results.failed.push(name.to_owned()),
            }
        }
        results
    }

    /// Reads what `--show-output` prints below each `---- NAME stdout ----`, and standard error.
    fn read_notices(&mut self, output: &str) {
        let mut test = None;
        for line in output.lines() {
            if let Some(heading) = line.strip_prefix("---- ") {
                test = heading.strip_suffix(" stdout ----");
            } else if line.starts_with("test result:") {
                test = None;
            } else if LEFT_OUT_MARKS.iter().any(|mark| line.contains(mark)) {
                self.left_out.extend(test.map(str::to_owned));
                self.notices.insert(test.map_or(line.to_owned(), |test| format!("{test}: {line}")));
            }
        }
    }

    fn cell(&self) -> String {
        if self.passed == 0 || !self.failed.is_empty() {
            return format!("{} FAILED", self.failed.len());
        }
        let mut cell = self.passed.to_string();
        if self.not_applicable > 0 {
            cell += &format!("; {} do not apply", self.not_applicable);
        }
        if !self.left_out.is_empty() {
            cell += &format!("; {} left out", self.left_out.len());
        }
        cell
    }
}

#[cfg(test)]
mod tests {
    use super::TestResults;

    #[test]
    fn test_that_is_left_out_says_why_and_does_not_count_as_passed() {
        let output = "test one ... ok\ntest two ... ok\n---- two stdout ----\nleft out: too old\n\
                      ---- one stdout ----\nhello\ntest result: ok\na tool is left out\n";
        let results = TestResults::read(output);
        assert_eq!(results.cell(), "1; 1 left out");
        assert!(results.notices.iter().eq(["a tool is left out", "two: left out: too old"]));
    }

    #[test]
    fn results_count_what_did_not_end_well_as_failed() {
        let output = "running 4 tests\ntest a::one ... ok\ntest a::two ... FAILED\n\
                      test a::three ... ignored, slow\ntest result: FAILED. 1 passed; 1 failed\n";
        let results = TestResults::read(output);
        assert_eq!((results.passed, &*results.failed), (1, &["a::two".to_owned()][..]));
        assert_eq!(results.cell(), "1 FAILED");
        let output = "test a::one ... ok\ntest a::two ... ignored, does not apply: no queue\n";
        assert_eq!(TestResults::read(output).cell(), "1; 1 do not apply");
    }
}
