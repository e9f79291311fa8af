//! Which tests `cargo xtask test` runs. `cargo xtask ci` runs exactly the others, so a new test is
//! in the gate without being listed.
//!
//! A main test needs no system package, and has no upper bound on wall time that a stall breaks.

use std::process::Command;

use super::binaries::TestBinary;
use crate::run::Result;
use crate::servers;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suite {
    /// `cargo xtask test`.
    Main,
    /// `cargo xtask ci`.
    Rest,
}

const ALL: &[&str] = &[""];

/// The simulation is compiled with optimization, which takes too long for the main tests. It must
/// enable no feature that they lack, or `cargo xtask ci` would compile them again.
const SIMULATION: &str = "redismutex-simulation";
const SIMULATION_DIRECTORY: &str = "crates/simulation";

/// The main tests besides the unit tests: Cargo's test targets, and prefixes of test names.
const RUST: &[(&str, &[&str])] = &[
    // The library.
    ("contract", &["one_server::"]),
    ("contract", &["sentinel::queue::", "sentinel::fence::", "sentinel::several_keys::"]),
    ("contract", &["cluster::queue::", "cluster::fence::", "cluster::several_keys::"]),
    ("released", ALL),
    // The command line.
    ("jobs", &["command::", "ignored_signals::", "lost_exit_code::"]),
    ("jobs", &["busy::", "ends::", "shares::"]),
    ("tools", &["ls::", "inspect::", "wait::", "release::", "released::"]),
];

/// The test targets and modules in which all or most tests have `cfg(target_os = "linux")`.
const LINUX_ONLY: &[&str] =
    &["jobs", "stopping", "tools::long_wait", "tools::top", "failovers::partitions"];

/// The main files of `python/tests`.
const PYTHON: &[&str] = &[
    // A library's private names can behave differently in each version of Python.
    "borrowed/test_cpython_names.py",
    "borrowed/test_framework_names.py",
    "borrowed/test_greenlet_names.py",
    "borrowed/test_proxy_names.py",
    "borrowed/test_redis_py_names.py",
    "compat/test_api_of_1_0_0.py",
    "compat/test_released.py",
    "lock/test_lock.py",
    "mutex/test_holding.py",
    "runtimes/test_asyncio.py",
];

/// The packages of `python/requirements-test.txt` that the wheel and the files of [`PYTHON`] need.
const PYTHON_PACKAGES: &str = "apscheduler celery django eventlet flask flask-redis gevent \
    gunicorn maturin mock opentelemetry-sdk pytest pytest-asyncio pytest-timeout pytest-xdist \
    redis sqlalchemy[asyncio] valkey wrapt";

impl Suite {
    pub(super) fn of(binary: &TestBinary, test: &str) -> Self {
        let is_listed = rust_prefixes().any(|(target, it)| is_match(target, it, binary, test));
        let is_main_unit = binary.is_unit && !binary.package.ends_with(SIMULATION_DIRECTORY);
        if is_main_unit || is_listed { Self::Main } else { Self::Rest }
    }

    /// The arguments with which Cargo builds this suite's binaries.
    pub(crate) fn cargo_targets(self) -> Vec<&'static str> {
        match self {
            Self::Main => ["--exclude", SIMULATION].into_iter().chain(main_targets()).collect(),
            Self::Rest => Vec::new(),
        }
    }

    /// The arguments with which pytest collects this suite.
    pub(crate) fn pytest_files(self) -> Vec<String> {
        let main = PYTHON.iter().map(|file| format!("python/tests/{file}"));
        match self {
            Self::Main => main.collect(),
            Self::Rest => {
                main.map(|file| format!("--ignore={file}")).chain(["python/tests".into()]).collect()
            }
        }
    }

    pub(crate) fn needs_package(self, name: &str) -> bool {
        self == Self::Rest || PYTHON_PACKAGES.split(' ').any(|package| package == name)
    }

    /// The main tests use one server version on every machine. The others prefer the system's.
    pub(crate) fn choose_server(self, tests: &mut Command) -> Result {
        if self == Self::Main {
            tests.env(servers::VARIABLE, servers::main_server()?);
        }
        Ok(())
    }

    /// Makes the testkit's `is_installed` refuse the main tests.
    pub(super) fn forbid_tools(self, tests: &mut Command) {
        if self == Self::Main {
            tests.env("REDISMUTEX_MAIN_TESTS", "1");
        }
    }
}

/// The arguments that select the targets with main tests, but no packages.
pub(super) fn main_targets() -> impl Iterator<Item = &'static str> {
    let listed = RUST.iter().flat_map(|(target, _)| ["--test", target]);
    ["--lib", "--bins"].into_iter().chain(listed)
}

/// Fails if an entry of [`RUST`] selects nothing, as after a module was renamed. Names the tests
/// that do not apply to this system.
pub(super) fn check(binaries: &[TestBinary]) -> Result {
    let absent = if cfg!(target_os = "linux") { &[] } else { LINUX_ONLY };
    if !absent.is_empty() {
        println!("  left out wholly or mostly, as they need Linux: {}", absent.join(", "));
    }
    check_entries(absent, |target, prefix| {
        binaries.iter().any(|it| it.tests.iter().any(|test| is_match(target, prefix, it, test)))
    })
}

fn check_entries(absent: &[&str], selects: impl Fn(&str, &str) -> bool) -> Result {
    let is_stale = |&(target, prefix): &_| !absent.contains(&target) && !selects(target, prefix);
    rust_prefixes().find(is_stale).map_or(Ok(()), |(target, prefix)| {
        Err(format!("no test of `{target}` begins with `{prefix}`: correct {}", file!()))
    })
}

fn rust_prefixes() -> impl Iterator<Item = (&'static str, &'static str)> {
    RUST.iter().flat_map(|(target, prefixes)| prefixes.iter().map(move |it| (*target, *it)))
}

fn is_match(target: &str, prefix: &str, binary: &TestBinary, test: &str) -> bool {
    binary.name == target && test.starts_with(prefix)
}

#[cfg(test)]
mod tests {
    use super::{LINUX_ONLY, check_entries};

    #[test]
    fn only_a_target_for_another_system_may_be_empty() {
        assert_eq!(check_entries(LINUX_ONLY, |target, _| target != "jobs"), Ok(()));
        assert!(check_entries(&[], |target, _| target != "jobs").is_err());
        assert!(check_entries(LINUX_ONLY, |target, _| target != "tools").is_err());
    }
}
