//! The Python steps of the gate, in `target/venv`. `cargo xtask ci` tests the wheel. `cargo xtask
//! test` copies the package there instead, because maturin would compile the library again.

use std::env::consts::DLL_SUFFIX;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock};

use crate::check::tree;
use crate::installs::artifact;
use crate::lock_order;
use crate::run::{self, Result, WORKSPACE, cargo, program, root};
use crate::servers;
use crate::test::Suite;

const LINTS: &[&str] = &[
    "ruff check python",
    "ruff format --check python",
    "ruff check --config python/pyproject.toml xtask",
    "ruff format --check --config python/pyproject.toml xtask",
];

const TYPE_CHECKS: &[&str] = &[
    "mypy --strict --ignore-missing-imports xtask",
    "mypy --strict --config-file python/pyproject.toml python/python/redismutex python/backend \
     python/examples python/tests/support/typed_program.py",
];

/// Builds the wheel in the dev profile, which reuses some dependencies that were compiled for the
/// Rust tests, and checks for overflows. Compressing a debug build would take seconds.
const BUILD: &str = "pip wheel --quiet --disable-pip-version-check --no-build-isolation --no-deps";
const BUILD_ARGS: &str = "--profile dev --compression-method stored";

/// Older versions of redis-py, and the tests that must pass with each.
const OLDER_CLIENTS: &[&str] = &["redis==3.5.3", "redis==5.3.1"];
const WITH_OLDER: &str = "pytest -q -n 6 python/tests/compat/test_api_of_1_0_0.py \
    python/tests/compat/test_mixed_fleet.py python/tests/mutex/test_holding.py \
    python/tests/mutex/test_keys_and_functions.py python/tests/runtimes/test_threads.py";

/// An unsupported APScheduler, and the test of the error message for it.
const APSCHEDULER_4: &str = "apscheduler==4.0.0a6";
const WITH_APSCHEDULER_4: &str = "pytest -q python/tests/integrations/test_apscheduler_version.py";

/// Fails with the remedy if `python3` cannot run the tests of `suite`.
pub(crate) fn check_interpreter(suite: Suite) -> Result {
    // The frameworks that `ci` tests have dropped the oldest Pythons that the package supports.
    let needed = if suite == Suite::Main { 9 } else { 11 };
    let python = |code| run::quietly(program("python3").args(["-c", code]));
    let found = match python("import sys; print(sys.version_info.minor, end='')") {
        Ok(minor) if minor.parse().is_ok_and(|minor: u32| minor >= needed) => {
            let remedy = "python3 has no venv. On Debian and Ubuntu, install python3-venv";
            return python("import ensurepip, venv").map(drop).map_err(|_| remedy.to_owned());
        }
        Ok(minor) => format!("python3 is 3.{minor}"),
        Err(_) => "no python3 runs".to_owned(),
    };
    Err(format!("{found}. Put Python 3.{needed} or newer first on the PATH"))
}

/// Creates the environment, with the packages that `suite` needs.
pub(crate) fn prepare(suite: Suite) -> Result {
    Venv::with_requirements(suite).map(drop)
}

pub(crate) fn install() -> Result {
    Venv::with_package(Suite::Rest)?.run("python -m mypy.stubtest redismutex._core")
}

/// Builds the Rust programs that `test_tutorial.py` runs.
pub(crate) fn build_tutorial() -> Result {
    run::run(cargo().args(["build", "--quiet", "--example=tutorial"]).args(WORKSPACE.split(' ')))
}

/// Builds the extension together with the main tests of Rust. Only that gives the library the
/// features that it has in those tests, so that Cargo compiles it once.
pub(crate) fn build_extension() -> Result {
    build_extension_with(cargo())
}

/// [`build_extension`] with the environment of the Cargo command `build`.
pub(crate) fn build_extension_with(mut build: Command) -> Result {
    // `--bins` would build xtask again, with the features of the whole workspace.
    let is_kept = |arg: &&str| !["--exclude=redismutex-python", "--bins"].contains(arg);
    let selection = WORKSPACE.split(' ').chain(Suite::Main.cargo_targets()).filter(is_kept);
    build.args(["build", "--quiet"]).args(selection);
    run::run(build.env("PYO3_BUILD_EXTENSION_MODULE", "1").env("PYO3_PYTHON", "python3"))
}

pub(crate) fn main_tests() -> Result {
    pytest(&mut Venv::with_copy()?.suite_command(Suite::Main)?, false)
}

/// Runs the main tests and `more_files` through `launcher`, with the extension that Cargo has built
/// in `profile`. The package that the environment has stays as it is.
pub(crate) fn main_tests_through(launcher: &Path, profile: &str, more_files: &[&str]) -> Result {
    let site = run::built()?.join(profile).join("python");
    copy_package(profile, &site.join("redismutex"))?;
    let venv = Venv::with_requirements(Suite::Main)?;
    let plain = venv.suite_command(Suite::Main)?;
    let mut tests = venv.activated(launcher);
    tests.arg(plain.get_program()).args(plain.get_args()).args(more_files);
    Suite::Main.choose_server(tests.env("PYTHONPATH", site))?;
    pytest(&mut tests, false)
}

/// Runs the tests that these arguments of pytest select, without stops.
pub(crate) fn selected_tests(arguments: &[String]) -> Result {
    let mut tests = Venv::with_package(Suite::Rest)?.command("pytest -q -rs --dist worksteal -n 3");
    pytest(tests.args(arguments), false)
}

/// Runs the main tests: those with the mark `timed` undisturbed, and the others with stops.
pub(crate) fn stress() -> Result {
    let venv = Venv::with_copy()?;
    let outcomes = [("timed", false), ("not timed", true)].map(|(marks, with_stops)| {
        pytest(venv.suite_command(Suite::Main)?.args(["-m", marks]), with_stops)
    });
    run::all_passed(outcomes.into_iter().filter_map(Result::err).collect())
}

pub(crate) fn other_tests() -> Result {
    let venv = Venv::with_package(Suite::Rest)?;
    // This writes the bytecode, which each worker would otherwise compile at the same time. The
    // run below reports any error.
    run::output(venv.command("pytest -q --collect-only").args(Suite::Rest.pytest_files()))?;
    pytest(venv.suite_command(Suite::Rest)?.args(["-m", "not timed and not slow"]), false)?;
    venv.test_with(&[APSCHEDULER_4], WITH_APSCHEDULER_4)
}

pub(crate) fn other_timed_tests() -> Result {
    let venv = Venv::with_package(Suite::Rest)?;
    pytest(venv.suite_command(Suite::Rest)?.args(["-m", "timed and not slow"]), false)
}

/// Fewer run at once than in the gate, because many are timed and have hundreds of threads.
pub(crate) fn slow_tests() -> Result {
    selected_tests(&["-m", "slow", "python/tests"].map(str::to_owned))
}

pub(crate) fn older_clients() -> Result {
    let venv = Venv::with_package(Suite::Rest)?;
    OLDER_CLIENTS.iter().try_for_each(|client| venv.test_with(&[client], WITH_OLDER))
}

/// Runs the tests whose outcome depends on the optimizer and the linker.
pub(crate) fn test_release_wheel(wheel: &Path) -> Result {
    let venv = Venv::with_requirements(Suite::Main)?;
    venv.install_wheel(wheel)?;
    let mut tests = venv.command("pytest -q python/tests/runtimes/test_daemon_threads.py");
    Suite::Main.choose_server(&mut tests)?;
    pytest(&mut tests, false)
}

pub(crate) fn lint() -> Result {
    check_interpreter(Suite::Main)?;
    let venv = Venv::with_pinned(|package| package == "ruff")?;
    LINTS.iter().try_for_each(|line| venv.run(line))
}

/// mypy reads the types of the frameworks, but needs no extension.
pub(crate) fn check_types() -> Result {
    let venv = Venv::with_requirements(Suite::Rest)?;
    TYPE_CHECKS.iter().try_for_each(|line| venv.run(line))
}

/// Writes its part of `docs/internals/benchmarks.md`. This downloads the other lock libraries.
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

/// A line of `python/requirements-test.txt`.
pub(crate) struct Requirement {
    pub(crate) package: String,
    pub(crate) line: String,
}

pub(crate) fn requirements() -> Result<Vec<Requirement>> {
    let parse = |line: &str| {
        let (package, _) = line.split_once("==")?;
        Some(Requirement { package: package.to_owned(), line: line.to_owned() })
    };
    let text = run::read_text(&root().join("python/requirements-test.txt"))?;
    Ok(text.lines().filter_map(parse).collect())
}

/// A virtual environment. The gate's is `target/venv`.
pub(crate) struct Venv(PathBuf);

impl Venv {
    /// The environment for `suite`, with a freshly built wheel. Only the first call builds it.
    pub(crate) fn with_package(suite: Suite) -> Result<Self> {
        static INSTALLED: OnceLock<Result> = OnceLock::new();
        let venv = Self::with_requirements(suite)?;
        INSTALLED.get_or_init(|| venv.install_package()).clone()?;
        Ok(venv)
    }

    /// The environment for the main tests, with the sources and what [`build_extension`] has built.
    fn with_copy() -> Result<Self> {
        let venv = Self::with_requirements(Suite::Main)?;
        let package = venv.package_directory()?;
        copy_package("debug", &package)?;
        lock_order::require_in(&package)?;
        Ok(venv)
    }

    fn package_directory(&self) -> Result<PathBuf> {
        let code = "import sysconfig; print(sysconfig.get_path('platlib'), end='')";
        Ok(Path::new(&run::quietly(self.command("python -c").arg(code))?).join("redismutex"))
    }

    pub(crate) fn with_requirements(suite: Suite) -> Result<Self> {
        check_interpreter(suite)?;
        Self::with_pinned(|package| suite.needs_package(package))
    }

    fn with_pinned(is_needed: impl Fn(&str) -> bool) -> Result<Self> {
        static INSTALLING: Mutex<()> = Mutex::new(());
        let _turn = INSTALLING.lock().expect("no step panics");
        let venv = Self::create(Path::new("python3"), root().join("target/venv"))?;
        venv.install_pinned(is_needed)?;
        Ok(venv)
    }

    /// Creates the environment, unless `directory` has one of the same version as `python`.
    pub(crate) fn create(python: &Path, directory: PathBuf) -> Result<Self> {
        let version = |python: &Path| run::quietly(program(python).arg("-VV"));
        let wanted = version(python)?;
        let bin = directory.join("bin");
        if !bin.join("pip").exists() || version(&bin.join("python")).as_ref() != Ok(&wanted) {
            print!("  making an environment of {wanted}");
            run::quietly(program(python).args(["-m", "venv", "--clear"]).arg(&directory))?;
        }
        Ok(Self(directory))
    }

    /// Builds the package for this environment's Python, and installs it with what `suite` needs.
    pub(crate) fn install(&self, suite: Suite) -> Result {
        self.install_pinned(|package| suite.needs_package(package))?;
        self.install_package()
    }

    /// Installs the package, and runs the main tests.
    pub(crate) fn install_and_test(&self) -> Result {
        self.install(Suite::Main)?;
        pytest(&mut self.suite_command(Suite::Main)?, false)
    }

    /// Runs the tests of both suites on `server`.
    pub(crate) fn test_everything(&self, server: &Path) -> Result {
        let mut tests = self.command("pytest -q -rsfE --dist worksteal -n 6 python/tests");
        pytest(tests.env(servers::VARIABLE, server), false)
    }

    fn suite_command(&self, suite: Suite) -> Result<Command> {
        let mut pytest = self.command("pytest -q -rs --durations=10 --dist worksteal -n");
        // There are more workers than cores, because the tests mostly wait.
        pytest.arg(if suite == Suite::Main { "4" } else { "9" }).args(suite.pytest_files());
        suite.choose_server(&mut pytest)?;
        Ok(pytest)
    }

    /// Installs the gate's version of each package that `is_needed`.
    pub(crate) fn install_pinned(&self, is_needed: impl Fn(&str) -> bool) -> Result {
        let needed = requirements()?.into_iter().filter(|it| is_needed(&it.package));
        let wanted: Vec<_> = needed.map(|it| it.line).collect();
        let stamp = self.0.join("installed.txt");
        let installed = fs::read_to_string(&stamp).unwrap_or_default();
        if wanted.iter().all(|wanted| installed.lines().any(|line| line == *wanted)) {
            return Ok(());
        }
        println!("  installing the packages that the tests need");
        run::run(self.pip_install().args(&wanted))?;
        run::write(&stamp, wanted.join("\n"))
    }

    /// Builds the wheel with more `maturin_args`. `configure` may change pip's environment.
    pub(crate) fn build_wheel(
        &self,
        maturin_args: &str,
        configure: impl FnOnce(&mut Command),
    ) -> Result<PathBuf> {
        let wheels = root().join("target/wheels");
        // Delete old wheels, so that none is mistaken for the new one.
        let _ = fs::remove_dir_all(&wheels);
        self.build_wheel_of(&root(), &wheels, maturin_args, configure)?;
        artifact(&wheels, "whl")
    }

    /// Builds the checkout `source` into the directory `wheels`.
    pub(crate) fn build_wheel_of(
        &self,
        source: &Path,
        wheels: &Path,
        maturin_args: &str,
        configure: impl FnOnce(&mut Command),
    ) -> Result {
        let mut build = self.command(BUILD);
        build.arg("--wheel-dir").arg(wheels).arg(source);
        configure(build.env("MATURIN_PEP517_ARGS", format!("{BUILD_ARGS} {maturin_args}")));
        println!("  building the wheel");
        run::run(&mut build)
    }

    /// Builds the wheel, with the command line of the Rust tests.
    pub(crate) fn build_package(&self) -> Result<PathBuf> {
        let program = tested_program()?;
        self.build_wheel(lock_order::FEATURE, |pip| {
            pip.env("REDISMUTEX_WHEEL_PROGRAM", program);
        })
    }

    pub(crate) fn install_package(&self) -> Result {
        self.install_wheel(&self.build_package()?)?;
        lock_order::require_in(&self.package_directory()?)
    }

    pub(crate) fn install_wheel(&self, wheel: &Path) -> Result {
        println!("  installing {}", wheel.file_name().unwrap_or_default().display());
        // pip would keep the files of a copy, which could hide that the wheel lacks them.
        let _ = fs::remove_dir_all(self.package_directory()?);
        run::run(self.pip_install().args(["--force-reinstall", "--no-deps"]).arg(wheel))
    }

    /// Python compiles the modules that it imports, which are few of those installed.
    pub(crate) fn pip_install(&self) -> Command {
        self.command("pip install --quiet --disable-pip-version-check --no-compile")
    }

    fn run(&self, line: &str) -> Result {
        println!("  {line}");
        run::run(&mut self.command(line))
    }

    /// Installs `packages` outside the environment, and returns their directory.
    pub(crate) fn install_apart(&self, packages: &[&str]) -> Result<PathBuf> {
        let place = root().join("target/clients").join(packages.join("+"));
        if !place.exists() {
            run::run(self.pip_install().arg("--target").arg(&place).args(packages))?;
        }
        Ok(place)
    }

    /// Runs the command `line` with `packages` (such as `redis==3.5.3`) first on `PYTHONPATH`.
    pub(crate) fn test_with(&self, packages: &[&str], line: &str) -> Result {
        self.test_by(self.command(line), packages, line)
    }

    /// As [`test_with`](Self::test_with), where `command` runs `line`.
    pub(crate) fn test_by(&self, mut command: Command, packages: &[&str], line: &str) -> Result {
        let place = self.install_apart(packages)?;
        println!("  {line}, with {}", packages.join(", "));
        pytest(command.env("PYTHONPATH", &place), false)
    }

    /// The command `line`, whose first word is a program of the environment.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = self.activated(self.0.join("bin").join(words.next().unwrap_or_default()));
        command.args(words);
        command
    }

    /// The program `name`, with the environment activated for maturin and for subprocesses.
    pub(crate) fn activated(&self, name: impl AsRef<OsStr>) -> Command {
        let mut command = program(name);
        run::prepend_to_path(&mut command, &self.0.join("bin"));
        command
            .env("VIRTUAL_ENV", &self.0)
            .env_remove("PYTHONHOME")
            // `pip_install` compiles nothing, so without a cache each process would.
            .env_remove("PYTHONDONTWRITEBYTECODE");
        command
    }
}

/// Replaces the directory `to` with the package, whose extension Cargo has built in `profile`.
pub(crate) fn copy_package(profile: &str, to: &Path) -> Result {
    let _ = fs::remove_dir_all(to);
    let sources = root().join("python/python/redismutex");
    // `pip install -e` leaves an extension among the sources.
    for file in tree::files(&sources).iter().filter(|it| it.extension() != Some("so".as_ref())) {
        run::write(&to.join(file), run::read(&sources.join(file))?)?;
    }
    let extension = run::built()?.join(profile).join(format!("lib_core{DLL_SUFFIX}"));
    run::write(&to.join("_core.so"), run::read(&extension)?)
}

fn pytest(command: &mut Command, with_stops: bool) -> Result {
    let (outcome, text) = run::tests("python", command, with_stops)?;
    print!("{text}");
    outcome
}

/// The command line as the Rust tests build it. `cargo build` would select other features, and
/// compile the dependencies again.
fn tested_program() -> Result<PathBuf> {
    let mut build = cargo();
    build.args(["test", "--quiet", "--no-run", "--test", "jobs"]).args(WORKSPACE.split(' '));
    run::run(&mut build)?;
    Ok(run::built()?.join("debug/redismutex"))
}
