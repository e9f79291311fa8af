//! `cargo xtask slow features`: compiles each feature alone. The gate enables them together, which
//! hides a feature that forgets to enable another.

use crate::run::{self, Result, cargo, root};

const CARGO_HACK: &str = "cargo-hack@0.6.46";
const PACKAGES: &str = "-p redismutex-core -p redismutex -p redismutex-tower -p redismutex-cli";

pub(crate) fn command() -> Result {
    let tools = root().join("target/cargo-hack");
    let install = ["install", "--quiet", "--locked", "--debug", CARGO_HACK, "--root"];
    run::run(cargo().args(install).arg(&tools))?;
    let mut hack = run::program(tools.join("bin/cargo-hack"));
    hack.args(["hack", "clippy", "--quiet", "--each-feature", "--keep-going"]);
    run::run(hack.args(PACKAGES.split(' ')).args(["--", "-D", "warnings"]))
}
