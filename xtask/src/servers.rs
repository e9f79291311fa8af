//! Finds or downloads the servers for the tests. Downloads go to `target/servers/`.

mod conda;
mod lock;
mod system;

use std::path::PathBuf;
use std::sync::OnceLock;

pub(crate) use conda::{Flavor, fetch_tools, install_package, with_pip as python_with_pip};
pub(crate) use lock::FileLock;
pub(crate) use system::{install_advice, install_tools, on_path, unpack};

use crate::run::{self, Result, root};

/// The environment variable that tells the tests which server program to start.
pub(crate) const VARIABLE: &str = "REDISMUTEX_SERVER";

/// The server of `cargo xtask test`: the one that [`VARIABLE`] names, or else Valkey. If that
/// cannot be fetched, the one on the `PATH`.
pub(crate) fn main_server() -> Result<PathBuf> {
    static SERVER: OnceLock<Result<PathBuf>> = OnceLock::new();
    let choose = || {
        let named = std::env::var_os(VARIABLE).filter(|path| !path.is_empty());
        let server = named.map(PathBuf::from).map_or_else(|| fetch(&Flavor::VALKEY), Ok);
        let server = server.or_else(|why| {
            println!("  Valkey is not available: {why}");
            on_path().ok_or_else(no_server)
        })?;
        let remedy = |why| format!("{why}. Set {VARIABLE} to a server program that runs here");
        println!("  {}", version(&server).map_err(remedy)?);
        Ok(server)
    };
    SERVER.get_or_init(choose).clone()
}

fn no_server() -> String {
    format!("no server at all to test against. {}", install_advice())
}

/// Fetches PostgreSQL to where `python/tests/support/postgres.py` looks for it.
pub(crate) fn fetch_postgres() -> Result {
    fetch_tools("postgresql", "postgresql==18.6", None).map(drop)
}

/// Fetches the gate's servers and its newest Python. One version of Redis or Valkey is enough.
pub(crate) fn command() -> Result {
    fetch_postgres()?;
    crate::newest::prepare_modern_program()?;
    let fetched = [Flavor::VALKEY, Flavor::REDIS_6].map(|flavor| report(&flavor));
    match on_path() {
        Some(binary) => println!("  {:<11} {}  {}", "on PATH", binary.display(), version(&binary)?),
        None => println!(
            "  {:<11} no server; the tests of it are left out. {}",
            "on PATH",
            install_advice()
        ),
    }
    if fetched.contains(&true) || on_path().is_some() {
        return Ok(());
    }
    Err(no_server())
}

/// `cargo xtask servers --more`: fetches the optional servers. Fails if one is unavailable.
pub(crate) fn more() -> Result {
    let more = [Flavor::REDIS_7_2, Flavor::REDIS_8, Flavor::VALKEY_9_0];
    let fetched = more.map(|flavor| report(&flavor));
    if fetched.contains(&false) { Err("some of them are not available".to_owned()) } else { Ok(()) }
}

/// Fetches one flavor, prints the outcome, and returns whether the flavor is available.
fn report(flavor: &Flavor) -> bool {
    let version = fetch(flavor).and_then(|binary| version(&binary));
    match &version {
        Ok(version) => println!("  {:<11} {}  {version}", flavor.name, flavor.place()),
        Err(why) => println!("  {:<11} not available: {why}", flavor.name),
    }
    version.is_ok()
}

/// The path of the flavor's server program, which is downloaded if it is missing.
pub(crate) fn fetch(flavor: &Flavor) -> Result<PathBuf> {
    if let Some(binary) = flavor.present() {
        return Ok(binary);
    }
    let _lock = FileLock::wait(&root().join("target/servers/.lock"), || {
        println!("  waiting for another xtask that is fetching servers");
    })?;
    // Another process may have fetched it while this one waited for the lock.
    flavor.present().map_or_else(|| flavor.install(), Ok)
}

/// The server's version, such as `Redis server v=7.0.15`. Fails if the binary cannot run here.
pub(crate) fn version(binary: &std::path::Path) -> Result<String> {
    let line = run::quietly(run::program(binary).arg("--version"))?;
    let build = line.find(" sha=").or_else(|| line.find(" (commit"));
    Ok(line[..build.unwrap_or(line.len())].trim().to_owned())
}
