//! The step `other-unix` of `cargo xtask slow platforms`: runs on Linux the branches for other Unix
//! systems, which `cfg(redismutex_other_unix)` selects, on a host that resembles a Mac.

use std::path::PathBuf;
use std::process::Command;

use super::binaries::{self, Batch, TestBinary};
use super::{Suite, cargo_test, signals};
use crate::python;
use crate::run::{self, Result, cargo, program, root};

/// The target directory, inside the usual one.
const TARGET: &str = "other-unix";

/// The directories of the packages that have such branches, or test them.
const PACKAGES: &[&str] = &["crates/redismutex", "crates/redismutex-cli", "compat"];

/// The Rust tests that run besides the main ones: a test target, and a prefix of test names.
const MORE_RUST: &[(&str, &str)] = &[
    ("pause", "restart::"),
    ("pause", "recorded::"),
    ("jobs", "restarts::"),
    ("jobs", "local_server::stalled_server_"),
];
const MORE_PYTHON: &[&str] =
    &["python/tests/lock/test_lock_restarts.py", "python/tests/servers/test_restart_pause.py"];

/// The tests that are not run, by a part of their name, each with the reason.
const LEFT_OUT: &[(&str, &str)] = &[
    ("system_authorities_are_those_of_ssl_cert_file", "`current_exe` needs /proc on Linux"),
    ("attempt_that_is_given_up_closes_its_socket", "it reads /proc, and is for Linux only"),
];

pub(crate) fn command() -> Result {
    let host = script("host.sh");
    run::quietly(program(&host).args(["/bin/ps", "-A"]))
        .map_err(|why| format!("{why}. This step needs `ps`, and user namespaces"))?;
    signals::reset_for_children()?;
    python::check_interpreter(Suite::Main)?;
    python::build_extension_with(with_cfg(cargo())?)?;
    let batches = batches()?;
    for (name, reason) in LEFT_OUT {
        println!("  left out, as {reason}: {name}");
    }
    println!("  left out: the tests of `cargo xtask ci`, except those of restarts");
    let outcomes = [
        binaries::run_all(&batches),
        python::main_tests_through(&host, &format!("{TARGET}/debug"), MORE_PYTHON),
    ];
    run::all_passed(outcomes.into_iter().filter_map(Result::err).collect())
}

fn script(name: &str) -> PathBuf {
    root().join("xtask/src/test/other_unix").join(name)
}

/// Cargo keeps what a wrapper compiles apart, so the usual build directory can supply the
/// dependencies.
fn with_cfg(mut cargo: Command) -> Result<Command> {
    cargo.env("RUSTC_WORKSPACE_WRAPPER", script("rustc.sh"));
    cargo.env("CARGO_TARGET_DIR", run::built()?.join(TARGET));
    cargo.env("CARGO_BUILD_BUILD_DIR", run::built()?);
    Ok(cargo)
}

fn batches() -> Result<Vec<Batch>> {
    let mut build = with_cfg(cargo_test())?;
    build.args(Suite::Main.cargo_targets());
    build.args(MORE_RUST.iter().flat_map(|(target, _)| ["--test", target]));
    let mut binaries = binaries::build(&mut build)?;
    binaries.retain(|binary| PACKAGES.iter().any(|it| binary.package.ends_with(it)));
    for binary in &mut binaries {
        binary.launcher = Some(script("host.sh"));
    }
    for entry @ (target, prefix) in MORE_RUST {
        if !binaries.iter().any(|it| it.tests.iter().any(|test| selects(entry, it, test))) {
            return Err(format!("no test of `{target}` begins with `{prefix}`: see {}", file!()));
        }
    }
    let batch = |binary: &'static TestBinary| {
        let tests = binary.tests.iter().map(String::as_str).filter(|test| is_run(binary, test));
        Batch { binary, suite: Suite::Main, tests: tests.collect(), with_stops: false }
    };
    Ok(binaries.leak().iter().map(batch).collect())
}

fn is_run(binary: &TestBinary, test: &str) -> bool {
    let is_added = MORE_RUST.iter().any(|entry| selects(entry, binary, test));
    let is_left_out = LEFT_OUT.iter().any(|(name, _)| test.contains(name));
    (Suite::of(binary, test) == Suite::Main || is_added) && !is_left_out
}

fn selects((target, prefix): &(&str, &str), binary: &TestBinary, test: &str) -> bool {
    binary.name == *target && test.starts_with(prefix)
}
