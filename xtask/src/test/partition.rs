//! Which tests `cargo xtask test` runs. `cargo xtask ci` runs all others that are not named as
//! slow, so a new test is in the gate without being listed.
//!
//! A main test needs no system package, and has no upper bound on wall time that a stall breaks.

use std::process::Command;

use super::binaries::{Batch, TestBinary};
use crate::run::Result;
use crate::servers;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suite {
    /// `cargo xtask test`.
    Main,
    /// `cargo xtask ci`.
    Rest,
}

/// How a Rust test uses the machine, and so what may run beside it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    /// It uses neither a real server nor the clock, so no load can fail it.
    OnlyComputes,
    /// It mostly waits.
    Light,
    /// It keeps a core busy. That would break the time limits of other tests, and theirs its own.
    Heavy,
    /// It takes too long for the gate, so only `cargo xtask slow tests` runs it.
    Slow,
}

/// Cargo's test targets, each with prefixes of the names of its tests.
type List = &'static [(&'static str, &'static [&'static str])];

const ALL: &[&str] = &[""];

/// The simulation is compiled with optimization, which takes too long for the main tests. It must
/// enable no feature that they lack, or `cargo xtask ci` would compile them again.
const SIMULATION: &str = "redismutex-simulation";
const SIMULATION_DIRECTORY: &str = "crates/simulation";

/// The main tests besides the unit tests.
const RUST: List = &[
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

/// The tests of [`Load::Heavy`].
const HEAVY: List =
    &[("hygiene", ALL), ("safety", &["load::two_thousand_"]), ("tls", &["ten_thousand_"])];

/// The tests of [`Load::Slow`]. Each has a test in the gate or the simulation for its promise.
const SLOW: List = &[
    ("chaos", &["threads::no_call_hangs_while_shards_fail_over"]),
    ("faults", &["time_limits::deadlines::"]),
    ("macro_errors", ALL),
    ("pause", &["late_client::"]),
    ("simulation", &["arrivals::promised_cells_", "mutants::mutants_of_scripts_and_world_"]),
    ("simulation", &["external::mistakes_around_"]),
    ("tools", &["alerts::each_alert_fires_", "exporter_grants::"]),
    ("tools", &["doctor_failover::", "doctor_risks::"]),
    ("without_lock", ALL),
];

/// The test target of [`Load::OnlyComputes`].
const ONLY_COMPUTES: &str = "simulation";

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
        let is_main_unit = binary.is_unit && !binary.package.ends_with(SIMULATION_DIRECTORY);
        if is_main_unit || is_listed(RUST, binary, test) { Self::Main } else { Self::Rest }
    }

    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Main => "cargo xtask test",
            Self::Rest => "cargo xtask ci",
        }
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

impl Load {
    /// The tests of `batches` that have this load.
    pub(super) fn select(self, batches: &[Batch]) -> Vec<Batch> {
        let select = |batch: &Batch| {
            let tests = batch.tests.iter().filter(|test| Self::of(batch.binary, test) == self);
            Batch { tests: tests.copied().collect(), ..*batch }
        };
        batches.iter().map(select).collect()
    }

    fn of(binary: &TestBinary, test: &str) -> Self {
        if is_listed(SLOW, binary, test) {
            Self::Slow
        } else if binary.name == ONLY_COMPUTES {
            Self::OnlyComputes
        } else if is_listed(HEAVY, binary, test) {
            Self::Heavy
        } else {
            Self::Light
        }
    }
}

/// The arguments that select the targets with main tests, but no packages.
pub(super) fn main_targets() -> impl Iterator<Item = &'static str> {
    let listed = RUST.iter().flat_map(|(target, _)| ["--test", target]);
    ["--lib", "--bins"].into_iter().chain(listed)
}

/// Fails if an entry of a list selects nothing, as after a module was renamed. Names the tests that
/// do not apply to this system.
pub(super) fn check(suite: Suite, binaries: &[TestBinary]) -> Result {
    let absent = if cfg!(target_os = "linux") { &[] } else { LINUX_ONLY };
    if !absent.is_empty() {
        println!("  left out wholly or mostly, as they need Linux: {}", absent.join(", "));
    }
    let selects = |target: &str, prefix: &str| {
        binaries.iter().any(|it| it.tests.iter().any(|test| is_match(target, prefix, it, test)))
    };
    check_entries(RUST, absent, selects)?;
    match suite {
        // Its binaries have no heavy or slow test.
        Suite::Main => Ok(()),
        Suite::Rest => [HEAVY, SLOW].iter().try_for_each(|it| check_entries(it, absent, selects)),
    }
}

fn check_entries(list: List, absent: &[&str], selects: impl Fn(&str, &str) -> bool) -> Result {
    let is_stale = |&(target, prefix): &_| !absent.contains(&target) && !selects(target, prefix);
    entries(list).find(is_stale).map_or(Ok(()), |(target, prefix)| {
        Err(format!("no test of `{target}` begins with `{prefix}`: correct {}", file!()))
    })
}

fn is_listed(list: List, binary: &TestBinary, test: &str) -> bool {
    entries(list).any(|(target, prefix)| is_match(target, prefix, binary, test))
}

fn entries(list: List) -> impl Iterator<Item = (&'static str, &'static str)> {
    list.iter().flat_map(|(target, prefixes)| prefixes.iter().map(move |it| (*target, *it)))
}

fn is_match(target: &str, prefix: &str, binary: &TestBinary, test: &str) -> bool {
    binary.name == target && test.starts_with(prefix)
}

#[cfg(test)]
mod tests {
    use super::{LINUX_ONLY, RUST, check_entries};

    #[test]
    fn only_a_target_for_another_system_may_be_empty() {
        assert_eq!(check_entries(RUST, LINUX_ONLY, |target, _| target != "jobs"), Ok(()));
        assert!(check_entries(RUST, &[], |target, _| target != "jobs").is_err());
        assert!(check_entries(RUST, LINUX_ONLY, |target, _| target != "tools").is_err());
    }
}
