//! The Python steps of the gate: builds the wheel and tests it in `target/venv`.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};

use crate::installs::artifact;
use crate::run::{self, Result, WORKSPACE, cargo, on_path, program, root};
use crate::test::Suite;

/// Linters and type checks, run at the workspace's root with the environment's programs.
const CHECKS: &[&str] = &[
    "ruff check python",
    "ruff format --check python",
    "ruff check --config python/pyproject.toml xtask",
    "ruff format --check --config python/pyproject.toml xtask",
    "mypy --strict --ignore-missing-imports xtask",
    "mypy --strict --config-file python/pyproject.toml python/python/redismutex python/backend \
     python/tests/typed_program.py",
    "python -m mypy.stubtest redismutex._core",
];

/// Builds the wheel in the dev profile, which reuses the dependencies that were compiled for the
/// Rust tests, and checks for overflows. Compressing a debug build would take seconds.
const BUILD: &str = "pip wheel --quiet --disable-pip-version-check --no-build-isolation --no-deps \
                     --wheel-dir target/wheels .";
const BUILD_ARGS: &str = "--profile dev --compression-method stored";

/// Python compiles the modules that it imports, which are few of those installed.
const PIP_INSTALL: &str = "pip install --quiet --disable-pip-version-check --no-compile";

/// Older versions of redis-py, and the tests that must pass with each.
const OLDER_CLIENTS: &[&str] = &["redis==3.5.3", "redis==5.3.1"];
const WITH_OLDER: &str = "pytest -q -n 6 python/tests/test_seed.py python/tests/test_holding.py \
                          python/tests/test_keys_and_functions.py \
                          python/tests/test_mixed_fleet.py python/tests/test_threads.py";

/// An unsupported APScheduler, and the test of the error message for it.
const APSCHEDULER_4: &str = "apscheduler==4.0.0a6";
const WITH_APSCHEDULER_4: &str = "pytest -q python/tests/test_apscheduler_version.py";

/// Creates the environment, with the packages that `suite` needs.
pub(crate) fn prepare(suite: Suite) -> Result {
    Venv::with_requirements(suite).map(drop)
}

pub(crate) fn install() -> Result {
    Venv::with_package(Suite::Main).map(drop)
}

pub(crate) fn main_tests() -> Result {
    pytest(&mut suite_command(Suite::Main)?, false)
}

/// Runs the main tests: those with the mark `timed` undisturbed, and the others with stops.
pub(crate) fn stress() -> Result {
    let outcomes = [("timed", false), ("not timed", true)].map(|(marks, with_stops)| {
        pytest(suite_command(Suite::Main)?.args(["-m", marks]), with_stops)
    });
    run::all_passed(outcomes.into_iter().filter_map(Result::err).collect())
}

pub(crate) fn other_tests() -> Result {
    pytest(&mut suite_command(Suite::Rest)?, false)?;
    let venv = Venv::with_package(Suite::Rest)?;
    venv.test_with(&[APSCHEDULER_4], WITH_APSCHEDULER_4)?;
    OLDER_CLIENTS.iter().try_for_each(|client| venv.test_with(&[client], WITH_OLDER))
}

fn suite_command(suite: Suite) -> Result<std::process::Command> {
    let mut pytest = Venv::with_package(suite)?.command("pytest -q -rs --dist worksteal -n");
    // There are more workers than cores, because the tests mostly wait.
    pytest.arg(if suite == Suite::Main { "3" } else { "6" }).args(suite.pytest_files());
    suite.choose_server(&mut pytest)?;
    Ok(pytest)
}

pub(crate) fn check() -> Result {
    let venv = Venv::with_package(Suite::Rest)?;
    CHECKS.iter().try_for_each(|line| venv.run(line))
}

/// Writes `docs/scoreboard.md`. This downloads the other lock libraries.
pub(crate) fn scoreboard() -> Result {
    let venv = Venv::with_package(Suite::Rest)?;
    run::run(cargo().args([
        "build",
        "--quiet",
        "-p",
        "redismutex-bench",
        "--example",
        "hold_rslock",
    ]))?;
    let holder = run::built()?.join("debug/examples/hold_rslock");
    let mut scoreboard = venv.command("python python/bench/scoreboard");
    run::run(scoreboard.env("HOLD_RSLOCK", holder))
}

/// The Python environment in `target/venv`.
pub(crate) struct Venv(PathBuf);

impl Venv {
    /// The environment for `suite`, with a freshly built wheel. Only the first call builds it.
    pub(crate) fn with_package(suite: Suite) -> Result<Self> {
        static INSTALLED: OnceLock<Result> = OnceLock::new();
        let venv = Self::with_requirements(suite)?;
        INSTALLED.get_or_init(|| venv.install_wheel(&venv.build_wheel()?)).clone()?;
        Ok(venv)
    }

    fn with_requirements(suite: Suite) -> Result<Self> {
        static INSTALLING: Mutex<()> = Mutex::new(());
        let _turn = INSTALLING.lock().expect("no step panics");
        let venv = Self::create()?;
        venv.install_requirements(suite)?;
        Ok(venv)
    }

    /// Creates the environment, unless it exists.
    fn create() -> Result<Self> {
        let venv = Self(root().join("target/venv"));
        if !venv.0.join("bin/pip").exists() {
            println!("  making target/venv");
            run::quietly(program("python3").args(["-m", "venv", "--clear"]).arg(&venv.0))
                .map_err(no_venv)?;
        }
        Ok(venv)
    }

    fn install_requirements(&self, suite: Suite) -> Result {
        let all = run::read_text(&root().join("python/requirements-test.txt"))?;
        let is_needed = |line: &&str| {
            line.split_once("==").is_some_and(|(package, _)| suite.needs_package(package))
        };
        let wanted: Vec<_> = all.lines().filter(is_needed).collect();
        let stamp = self.0.join("installed.txt");
        let installed = fs::read_to_string(&stamp).unwrap_or_default();
        if wanted.iter().all(|wanted| installed.lines().any(|line| line == *wanted)) {
            return Ok(());
        }
        println!("  installing {} packages", wanted.len());
        run::run(self.command(PIP_INSTALL).args(&wanted))?;
        run::write(&stamp, wanted.join("\n"))
    }

    fn build_wheel(&self) -> Result<PathBuf> {
        let wheels = root().join("target/wheels");
        // Delete old wheels, so that none is mistaken for the new one.
        let _ = fs::remove_dir_all(&wheels);
        let mut build = self.command(BUILD);
        build.env("MATURIN_PEP517_ARGS", BUILD_ARGS);
        println!("  building the wheel");
        run::run(build.env("REDISMUTEX_WHEEL_PROGRAM", tested_program()?))?;
        artifact(&wheels, "whl")
    }

    fn install_wheel(&self, wheel: &Path) -> Result {
        println!("  installing {}", wheel.file_name().unwrap_or_default().display());
        run::run(self.command(PIP_INSTALL).args(["--force-reinstall", "--no-deps"]).arg(wheel))
    }

    fn run(&self, line: &str) -> Result {
        println!("  {line}");
        run::run(&mut self.command(line))
    }

    /// Runs the command `line` with `packages` (such as `redis==3.5.3`) first on `PYTHONPATH`.
    pub(crate) fn test_with(&self, packages: &[&str], line: &str) -> Result {
        let place = root().join("target/clients").join(packages.join("+"));
        if !place.exists() {
            run::run(self.command(PIP_INSTALL).arg("--target").arg(&place).args(packages))?;
        }
        println!("  {line}, with {}", packages.join(", "));
        pytest(self.command(line).env("PYTHONPATH", &place), false)
    }

    /// The command `line`, with the environment activated for maturin and for subprocesses.
    pub(crate) fn command(&self, line: &str) -> std::process::Command {
        let (bin, mut words) = (self.0.join("bin"), line.split_whitespace());
        let mut command = program(bin.join(words.next().unwrap_or_default()));
        command.args(words);
        let old = run::search_path();
        let path = std::env::join_paths([bin].into_iter().chain(std::env::split_paths(&old)));
        command
            .env("VIRTUAL_ENV", &self.0)
            .env("PATH", path.unwrap_or(old))
            .env_remove("PYTHONHOME")
            // `PIP_INSTALL` compiles nothing, so without a cache each process would.
            .env_remove("PYTHONDONTWRITEBYTECODE");
        command
    }
}

fn pytest(command: &mut std::process::Command, with_stops: bool) -> Result {
    let (outcome, text) = run::tests("python", command, with_stops)?;
    print!("{text}");
    outcome
}

/// The command line as the Rust tests build it. `cargo build` would select other features, and
/// compile the dependencies again.
fn tested_program() -> Result<PathBuf> {
    let mut build = cargo();
    build.args(["test", "--quiet", "--no-run", "--test", "table"]).args(WORKSPACE.split(' '));
    run::run(&mut build)?;
    Ok(run::built()?.join("debug/redismutex"))
}

fn no_venv(why: String) -> String {
    if on_path("python3").is_none() {
        return "there is no python3 on PATH".to_owned();
    }
    format!("{why}; if python3 has no venv: sudo apt-get install python3-venv")
}
