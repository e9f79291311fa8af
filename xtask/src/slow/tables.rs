//! The slow checks that are tables in `python/tests`.

use crate::python::Venv;
use crate::run::{self, Result, root};
use crate::servers::{self, Flavor};
use crate::test::Suite;

/// Runs the table of `python/tests/habits`, or the cells whose names match `only`.
pub(super) fn habits(only: Option<&str>, shows_programs: bool) -> Result {
    let mut table = Venv::with_package(Suite::Rest)?.command("python -m slow.habit_table");
    table.env("PYTHONPATH", root().join("python/tests"));
    table.args(only.map(|pattern| format!("--only={pattern}")));
    if shows_programs {
        table.arg("--show");
    }
    Suite::Main.choose_server(&mut table)?;
    run::run(&mut table)
}

/// Runs the rows of `python/tests/slow/growth`, or those whose names match `only`.
pub(super) fn growth(only: Option<&str>) -> Result {
    let mut table = Venv::with_package(Suite::Main)?.command("python -m slow.growth");
    table.env("PYTHONPATH", root().join("python/tests"));
    table.args(only.map(|pattern| format!("--only={pattern}")));
    Suite::Main.choose_server(&mut table)?;
    run::run(&mut table)
}

/// The SDKs of the recipes in `docs/operations/connecting.md`, and the packages that they ask.
const TOKEN_SDKS: &[&str] = &[
    "azure-identity==1.27.1",
    "botocore==1.45.16",
    "developer-toolkit-elasticache==1.1.0",
    "google-auth==2.63.9",
    "hvac==2.4.0",
    "msal==1.40.0",
    "redis==8.2.1",
    "redis-entraid==1.2.2",
    "requests==2.34.2",
];

/// Runs the rows of `python/tests/slow/tokens`, or those whose names match `only`. The table has no
/// network, so everything is fetched first.
pub(super) fn tokens(only: Option<&str>) -> Result {
    let venv = Venv::with_package(Suite::Rest)?;
    let mut table = venv.command("python -m slow.tokens");
    table.env("PYTHONPATH", root().join("python/tests"));
    // The system's server may lack TLS, or not announce a cluster's TLS ports.
    table.env(servers::VARIABLE, servers::fetch(&Flavor::VALKEY)?);
    table.arg("--sdks").arg(venv.install_apart(TOKEN_SDKS)?);
    table.args(only.map(|pattern| format!("--only={pattern}")));
    run::run(&mut table)
}

/// Runs the table of `python/tests/server_settings` on Redis 7, Redis 8 and Valkey 9, and those of
/// `python/tests/diagnoses` and `python/tests/services` on the last.
pub(super) fn settings(options: &[String]) -> Result {
    let mut table = Venv::with_package(Suite::Main)?.command("python -m slow.settings_table");
    table.env("PYTHONPATH", root().join("python/tests"));
    for flavor in [Flavor::REDIS_7_2, Flavor::REDIS_8, Flavor::VALKEY] {
        table.arg(servers::fetch(&flavor)?);
    }
    run::run(table.args(options))
}
