//! `cargo xtask slow newest`: all tests of Python with the newest Python, libraries and Redis. The
//! gate pins its versions, and users upgrade before we do.

use crate::python::{self, Venv};
use crate::run::{self, Result};
use crate::servers::{self, Flavor};

/// These keep their pin, because no user's program meets them.
const PINNED_TOOLS: &[&str] = &["maturin", "ruff"];
const SUPPORTED_APSCHEDULER: &str = "apscheduler<4";

/// What `python/tests/programs/modern_python.py` imports.
const MODERN_PROGRAM_NEEDS: &[&str] = &["celery", "django", "redis"];

pub(crate) fn command() -> Result {
    crate::test::reset_signals_for_children()?;
    servers::install_tools()?;
    servers::command()?;
    let server = servers::fetch(&Flavor::REDIS_8)?;
    // An environment of its own leaves the versions of the gate alone.
    let venv = environment("newest")?;
    let requirements = python::requirements()?;
    let unpinned =
        requirements.iter().map(|it| match PINNED_TOOLS.contains(&it.package.as_str()) {
            true => &it.line,
            false => &it.package,
        });
    let mut install = venv.pip_install();
    install.args(["--upgrade", "--upgrade-strategy=eager", SUPPORTED_APSCHEDULER]);
    run::run(install.args(unpinned))?;
    venv.install_package()?;
    python::build_tutorial()?;
    run::run(&mut venv.command("pip list --disable-pip-version-check"))?;
    println!("  {}", servers::version(&server)?);
    venv.test_everything(&server)
}

/// Makes the environment in which `python/tests/runtimes/test_modern_python.py` runs its program.
pub(crate) fn prepare_modern_program() -> Result {
    environment("modern")?.install_pinned(|package| MODERN_PROGRAM_NEEDS.contains(&package))
}

/// The virtual environment `name` of the newest Python.
pub(crate) fn environment(name: &str) -> Result<Venv> {
    let prefix = servers::fetch_tools("python-newest", "python=3.15", None)?;
    Venv::create(&prefix.join("bin/python3"), prefix.join(name))
}
