//! `cargo xtask slow recovery`: builds the clients of the table in `python/tests/slow/recovery`,
//! and runs it.

use std::path::PathBuf;
use std::process::Command;

use crate::python::Venv;
use crate::run::{self, Result, WORKSPACE, cargo, root};
use crate::servers::{self, Flavor};
use crate::test::Suite;

/// An example of the testkit.
const RUST_CLIENTS: &str = "recovery_clients";

pub(crate) fn command(options: &[String]) -> Result {
    run::run(
        cargo().args(["build", "--quiet", "--example", RUST_CLIENTS]).args(WORKSPACE.split(' ')),
    )?;
    run::run(table()?.args(options))
}

fn table() -> Result<Command> {
    let mut table = Venv::with_package(Suite::Main)?.command("python -m slow.recovery");
    table.env("PYTHONPATH", root().join("python/tests"));
    table.arg("--rust-clients").arg(run::built()?.join("debug/examples").join(RUST_CLIENTS));
    table.arg("--redis").arg(redis()?);
    table.arg("--valkey").arg(servers::fetch(&Flavor::VALKEY)?);
    Ok(table)
}

/// The system's Redis, unless it lacks `bind-source-addr`, which came with version 7.
fn redis() -> Result<PathBuf> {
    if let Some(server) = run::on_path("redis-server") {
        let version = servers::version(&server)?;
        let major = version.split(['=', '.']).nth(1).and_then(|it| it.parse::<u32>().ok());
        if major.is_some_and(|major| major >= 7) {
            return Ok(server);
        }
    }
    servers::fetch(&Flavor::REDIS_7_2)
}
