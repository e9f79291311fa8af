//! `cargo xtask test --matrix`: tests every topology on every server version, and writes the
//! results into `docs/internals/testing.md`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use crate::run::{self, Result, cargo, program, root};
use crate::servers::{Flavor, VARIABLE, fetch, on_path, version};

/// A column's heading, test binary, and prefixes of test names.
type Column = (&'static str, &'static str, &'static [&'static str]);

const COLUMNS: &[Column] = &[
    ("one server", "contract", &["one_server::"]),
    ("Sentinel", "contract", &["sentinel::"]),
    ("cluster", "contract", &["cluster::"]),
    ("quorum", "contract", &["quorum_of_three::"]),
    ("failovers", "topologies", &["sentinel::", "cluster::", "quorum::", "votes::"]),
    ("forgotten grants", "pause", &["sentinel::", "cluster::", "restart::", "acknowledged::"]),
    ("moving slots", "pause", &["moving::"]),
    ("batches", "safety", &["bursts::"]),
];

/// The columns that Kvrocks can run. The others need Sentinels, or Redis's cluster bus, replication
/// or ACL.
const KVROCKS_COLUMNS: &[&str] = &["one server", "quorum"];

/// Tests each server in turn, and fails if any test failed. Reports unavailable versions.
pub(crate) fn command() -> Result {
    let tests = built_tests()?;
    let mut servers: Vec<_> = on_path().into_iter().map(|it| ("on PATH", Ok(it))).collect();
    let flavors = Flavor::ALL.iter().chain([&Flavor::KVROCKS]);
    servers.extend(flavors.map(|flavor| (flavor.name, fetch(flavor))));
    let mut rows = table_line("tests that pass", COLUMNS.iter().map(|column| column.0));
    rows += &table_line("---", COLUMNS.iter().map(|_| "---"));
    let mut failures = Vec::new();
    for (name, server) in servers {
        match server.and_then(|server| Ok((version(&server)?, server))) {
            Ok((version, server)) => {
                println!("  {version}");
                rows += &row(&version, &server, &tests, &mut failures)?;
            }
            Err(why) => println!("  {name} is not available: {why}"),
        }
    }
    print!("\n{rows}");
    if !failures.is_empty() {
        return Err(format!("failed:\n  {}", failures.join("\n  ")));
    }
    run::publish("internals/testing.md", "test --matrix", &rows)
}

/// Builds the tests once, so that edits during the run have no effect.
fn built_tests() -> Result<HashMap<String, PathBuf>> {
    let mut build = cargo();
    build.args(["test", "--no-run"]).args(run::WORKSPACE.split_whitespace());
    for (_, binary, _) in COLUMNS {
        build.args(["--test", binary]);
    }
    // Parse lines like `Executable tests/contract/main.rs (target/debug/deps/contract-0123abcd)`.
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

/// Runs the tests on one server and returns its row of the table.
fn row(
    version: &str,
    server: &Path,
    tests: &HashMap<String, PathBuf>,
    failures: &mut Vec<String>,
) -> Result<String> {
    let mut cells = Vec::new();
    for (heading, binary, prefixes) in COLUMNS {
        if server.ends_with("kvrocks") && !KVROCKS_COLUMNS.contains(heading) {
            cells.push("not run".to_owned());
            continue;
        }
        let mut test = program(&tests[*binary]);
        test.current_dir(root().join("crates/redismutex")).args(*prefixes).env(VARIABLE, server);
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
        cells.push(results.cell());
    }
    Ok(table_line(version, cells.iter().map(String::as_str)))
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
}

impl TestResults {
    fn read(output: &str) -> Self {
        let mut results = Self::default();
        for line in output.lines() {
            let Some((name, outcome)) =
                line.strip_prefix("test ").and_then(|it| it.split_once(" ... "))
            else {
                continue;
            };
            match outcome.trim() {
                "ok" => results.passed += 1,
                outcome if outcome.starts_with(run::NOT_APPLICABLE) => results.not_applicable += 1,
                outcome if outcome.starts_with("ignored") => {}
                _ => results.failed.push(name.to_owned()),
            }
        }
        results
    }

    fn cell(&self) -> String {
        match (self.passed, self.failed.len()) {
            (1.., 0) if self.not_applicable > 0 => {
                format!("{}; {} do not apply", self.passed, self.not_applicable)
            }
            (1.., 0) => self.passed.to_string(),
            (_, failed) => format!("{failed} FAILED"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TestResults;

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
