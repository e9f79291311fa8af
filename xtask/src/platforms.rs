//! `cargo xtask slow platforms`: checks the systems of `docs/reference/platforms.md` from one
//! x86-64 Linux machine.

mod arm;
mod mac;
mod musl;
mod zig;

use crate::python::Venv;
use crate::run::{self, Result, program};
use crate::servers;

type Step = fn() -> Result;

pub(crate) const STEPS: &[(&str, Step)] = &[
    ("workflows", workflows),
    ("mac", mac::lint),
    ("mac-link", mac::link),
    ("other-unix", crate::test::other_unix::command),
    ("oldest-python", || test_python("python-oldest", "python=3.9")),
    ("newest-python", || crate::newest::environment("venv")?.install_and_test()),
    ("free-threaded", || test_python("python-free-threaded", "python=3.14 python-freethreading")),
    ("arm", arm::take_lock),
    ("musl", musl::test),
    ("musl-link", musl::link_extension),
];

pub(crate) fn command(only: Option<&str>) -> Result {
    run::each_step(STEPS, only, |step| step())
}

/// Fails if `step` needs a compiler that is neither installed nor to be fetched.
pub(crate) fn require_toolchain(step: &str) -> Result {
    let toolchain = match step {
        "mac" | "mac-link" => mac::toolchain(),
        "musl" | "musl-link" => musl::toolchain(),
        "arm" => arm::toolchain(),
        _ => return Ok(()),
    };
    toolchain.map(drop).map_err(|why| format!("needs Rust for its target: {why}"))
}

/// Security advisories change daily, so only the workflow itself checks those.
fn workflows() -> Result {
    let bin = servers::fetch_tools("linters", "actionlint=1.7 cargo-deny=0.19", None)?.join("bin");
    run::run(&mut program(bin.join("actionlint")))?;
    let check = ["--all-features", "check", "bans", "licenses", "sources"];
    run::run(program(bin.join("cargo-deny")).args(check))
}

fn test_python(name: &str, packages: &str) -> Result {
    let prefix = servers::fetch_tools(name, packages, None)?;
    Venv::create(&prefix.join("bin/python3"), prefix.join("venv"))?.install_and_test()
}
