//! `cargo xtask bench`: runs the benchmarks of `bench/` and puts their tables into
//! `docs/internals/benchmarks.md`. That crate stores and renders the results, so xtask needs no
//! JSON parser.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::python::{self, Venv};
use crate::run::{self, Result, cargo, program, root};
use crate::servers::{self, Flavor};
use crate::test::Suite;

/// Runs the benchmarks and writes the page. `quick` measures one round of each. `only_page` writes
/// the page from `bench/results.json` without measuring.
pub(crate) fn command(quick: bool, only_page: bool) -> Result {
    if only_page {
        return write_page();
    }
    // Some rows are measured on Valkey, whichever server the others use.
    servers::fetch(&Flavor::VALKEY)?;
    let packages = root().join("target/bench");
    install_peers(&packages.join("peers"))?;
    build_package(&packages.join("ours/redismutex"))?;
    // One benchmark runs the `redismutex` program.
    run::run(cargo().args(["build", "--release", "-p", "redismutex-cli"]))?;
    // The page is written even after a failure, and names what is missing.
    let measured = run::run(bench("--save").args(quick.then_some("--quick")));
    measured.and(write_page())
}

/// `cargo xtask bench --month`: writes the table of `python/bench/month.py`.
pub(crate) fn month() -> Result {
    let venv = Venv::with_package(Suite::Main)?;
    println!("  playing the month, which takes ten minutes");
    let table = run::quietly(&mut venv.command("python python/bench/month.py"))?;
    run::publish("internals/benchmarks.md", "bench --month", &table)
}

/// Installs the Python libraries that redismutex is compared with, unless they are up to date.
fn install_peers(place: &Path) -> Result {
    let file = root().join("python/bench/requirements.txt");
    let stamp = place.join("installed.txt");
    let wanted = run::read_text(&file)?;
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    let _ = fs::remove_dir_all(place);
    let mut pip = program("python3");
    pip.args("-m pip install --quiet --disable-pip-version-check --no-deps --target".split(' '));
    run::run(pip.arg(place).arg("-r").arg(file))?;
    run::write(&stamp, wanted)
}

/// Puts the Python package into `place`, with a release build of its extension module.
fn build_package(place: &Path) -> Result {
    let mut build = cargo();
    build.args(["build", "--release", "-p", "redismutex-python"]);
    run::run(build.env("PYO3_BUILD_EXTENSION_MODULE", "1"))?;
    python::copy_package("release", place)?;
    // As pip does. Under `PYTHONDONTWRITEBYTECODE`, every worker would compile the package anew.
    run::run(program("python3").args(["-m", "compileall", "-q"]).arg(place))
}

fn write_page() -> Result {
    run::publish("internals/benchmarks.md", "bench", &run::quietly(&mut bench("--page"))?)
}

fn bench(flag: &str) -> Command {
    let mut command = cargo();
    command.args(["bench", "-p", "redismutex-bench", "--bench", "ratios", "--", flag]);
    command
}
