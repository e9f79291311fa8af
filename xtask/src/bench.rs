//! `cargo xtask bench`: runs the benchmarks of `bench/` and puts their tables into
//! `docs/benchmarks.md`. That crate stores and renders the results, so xtask needs no JSON parser.

use std::process::Command;

use crate::run::{self, Result, cargo};

/// Runs the benchmarks and writes the page. `quick` prints rough figures and saves nothing.
/// `only_page` writes the page from `bench/results.json` without measuring.
pub(crate) fn command(quick: bool, only_page: bool) -> Result {
    if only_page {
        return write_page();
    }
    // One benchmark runs the `redismutex` program, so build it first.
    run::run(cargo().args(["build", "--release", "-p", "redismutex-cli"]))?;
    if quick {
        return run::run(&mut bench("--quick"));
    }
    run::run(&mut bench("--save"))?;
    write_page()
}

fn write_page() -> Result {
    run::publish("benchmarks.md", "bench", &run::quietly(&mut bench("--page"))?)
}

fn bench(flag: &str) -> Command {
    let mut command = cargo();
    command.args(["bench", "-p", "redismutex-bench", "--bench", "ratios", "--", flag]);
    command
}
