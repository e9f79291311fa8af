//! `cargo xtask slow windows`: checks the Windows build from Linux, and tests it under Wine.

mod launcher;
mod python;
mod toolchain;

use toolchain::Toolchain;
pub(crate) use toolchain::require_std;

use crate::run::{self, Result, root};
use crate::servers;

type Step = fn(&Toolchain) -> Result;

pub(crate) const STEPS: &[(&str, Step)] =
    &[("check", check), ("rust", test), ("python", python::test)];

/// The library with every feature that works on Windows.
const LIBRARY: &str = "-p redismutex --features cron,metrics,tls-rustls,tokio-util,tracing";

/// The programs in `crates/redismutex/tests` that run under Wine.
const SUITES: &[&str] = &["contract", "tls"];

/// The tests of [`SUITES`] that are left out, and the reasons.
const SKIPPED: &[(&str, &str)] = &[
    ("redis_6_2::", "another server version runs the same Windows code"),
    ("redis_7_0::", "another server version runs the same Windows code"),
    ("quorum_of_four::", "one quorum is tested, to save time"),
    ("quorum_of_three_with_one_dead::", "one quorum is tested, to save time"),
];

pub(crate) fn command(only: Option<&str>) -> Result {
    let toolchain = Toolchain::new()?;
    run::each_step(STEPS, only, |step| step(&toolchain))
}

/// Runs clippy, which includes everything that `cargo check` does.
fn check(toolchain: &Toolchain) -> Result {
    let selections = [
        &format!("{LIBRARY} -p redismutex-tower -p redismutex-python"),
        "-p redismutex --no-default-features",
    ];
    selections.iter().try_for_each(|selection| {
        let line = format!("clippy --quiet --locked {selection} -- -D warnings");
        println!("  cargo {line}");
        run::run(toolchain.cargo().args(line.split(' ')))
    })
}

fn test(toolchain: &Toolchain) -> Result {
    servers::command()?;
    toolchain.prepare_wine()?;
    println!("  under Wine: {}", SUITES.join(", "));
    println!("  left out: the documentation's examples, {}", left_out()?.join(", "));
    let mut test = toolchain.cargo();
    test.args(["test", "--quiet", "--locked", "--no-fail-fast"]).args(LIBRARY.split(' '));
    test.args(SUITES.iter().flat_map(|suite| ["--test", suite]));
    // Wine's single-threaded server handles every socket call, so more tests at once time out.
    test.args(["--", "--test-threads=2"]);
    for (name, reason) in SKIPPED {
        println!("  left out: {name} ({reason})");
        test.args(["--skip", name]);
    }
    let path = std::env::var("PATH").unwrap_or_default();
    test.env("REDISMUTEX_HOST_PATH", path.replace(':', ";"));
    launcher::serve(&toolchain.temp, |address| {
        run::run(test.env("REDISMUTEX_LAUNCHER", address.to_string()))
    })
}

/// The library's test programs that are not in [`SUITES`].
fn left_out() -> Result<Vec<String>> {
    let tests = root().join("crates/redismutex/tests");
    let entries = tests.read_dir().map_err(|error| format!("{}: {error}", tests.display()))?;
    let mut names: Vec<_> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.is_file() || path.join("main.rs").is_file())
        .filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned()))
        .filter(|name| !SUITES.contains(&name.as_str()))
        .collect();
    names.sort();
    Ok(names)
}
