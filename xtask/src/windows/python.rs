//! Tests the Python package on a Windows CPython under Wine, against Linux servers.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::{fs, io};

use super::launcher;
use super::toolchain::{TARGET, Toolchain};
use crate::run::{self, Result, root};
use crate::servers::{self, Flavor};

/// Later versions query WMI in the module `platform`, which crashes Wine 8.
const PYTHON: &str = "3.11.16";

/// The test requirements that have no Windows build, or that these tests do not use.
const UNUSED: &[&str] =
    &["flask-apscheduler", "gunicorn", "maturin", "mypy", "pyright", "ruff", "uvloop"];

/// Indirect requirements on Windows. pip evaluates `sys_platform` markers for the host.
const WINDOWS_ONLY: &[&str] = &["cffi", "colorama", "tzdata"];

/// The files `python/tests/*/test_*.py` that run under Wine. The others need Unix signals, `fork`,
/// an installed wheel or programs of the host.
const SUITES: &str = "clients/clients clients/contention clients/fallbacks clients/mocks \
    clients/order clients/stale_replies clients/transports clients/without_scripts \
    compat/api_of_1_0_0 compat/earlier_releases compat/mixed_fleet compat/readme_of_1_0_0 \
    compat/released integrations/apscheduler integrations/telemetry lock/lock mutex/busy_errors \
    mutex/decorators mutex/hand_over mutex/holding mutex/keys_and_functions mutex/limits mutex/log \
    mutex/mistakes mutex/one_acquisition mutex/options mutex/recursion mutex/reentrant \
    mutex/secrets mutex/skip_log mutex/tokens mutex/wait_for_release patterns/flight_faults \
    patterns/min_hold patterns/once patterns/once_calendars patterns/several_keys patterns/shares \
    patterns/single_flight patterns/zone_fallback runtimes/asyncio runtimes/event_loops \
    runtimes/threads runtimes/windows servers/failover_settings servers/pause servers/pause_word \
    servers/server_states servers/tls servers/topologies";

/// The plugin is named because the package is copied into place, and so has no entry points.
const PYTEST: &str = "-m pytest -q -rs -n 3 -p redismutex.pytest_plugin -p no:cacheprovider";

pub(super) fn test(toolchain: &Toolchain) -> Result {
    let server = servers::fetch(&Flavor::VALKEY)?;
    toolchain.prepare_wine()?;
    let python = install_python()?;
    install_package(toolchain, &python)?;
    println!("  under Wine, on CPython {PYTHON}: {SUITES}");
    println!("  left out: the other files in python/tests");
    let mut pytest = toolchain.wine();
    pytest.arg(python.join("python.exe")).args(PYTEST.split_whitespace());
    let file = |name: &str| format!("python/tests/{}.py", name.replace('/', "/test_"));
    pytest.args(SUITES.split(' ').map(file));
    // conda keeps OpenSSL's libraries and its program in this directory.
    pytest.env("WINEPATH", format!("Z:{}", python.join("Library/bin").display()));
    pytest.env("OPENSSL_CONF", format!("Z:{}/xtask/src/windows/openssl.cnf", root().display()));
    // eventlet's own resolver cannot resolve `localhost` under Wine.
    pytest.env("EVENTLET_NO_GREENDNS", "yes");
    pytest.env("REDISMUTEX_SERVER", server).env_remove("PYTHONPATH").env_remove("PYTHONHOME");
    launcher::serve(&toolchain.temp, |address| {
        pytest.env("REDISMUTEX_LAUNCHER", address.to_string());
        let status = run_piped(pytest).map_err(|error| format!("cannot run wine: {error}"))?;
        if status.success() { Ok(()) } else { Err(format!("pytest failed under Wine ({status})")) }
    })
}

/// Relays the output through a pipe, because Python under Wine does not start if it is a file.
fn run_piped(mut command: Command) -> io::Result<ExitStatus> {
    let (mut reader, writer) = io::pipe()?;
    let mut child =
        command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command holds the writing ends, which must be closed for the copy to end.
    drop(command);
    io::copy(&mut reader, &mut io::stdout())?;
    child.wait()
}

/// Installs CPython and the test requirements, unless they are installed. Returns the directory.
fn install_python() -> Result<PathBuf> {
    let directory = root().join("target/windows").join(format!("python-{PYTHON}"));
    let wanted = run::read_text(&root().join("python/requirements-test.txt"))?;
    let stamp = directory.join("installed.txt");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(directory);
    }
    println!("  installing CPython {PYTHON} for Windows and the test requirements");
    let _ = fs::remove_dir_all(&directory);
    servers::install_package(&format!("python=={PYTHON}"), &directory, Some("win-64"))?;
    let is_used = |line: &&str| {
        !line.starts_with('#') && !UNUSED.contains(&line.split(['=', '[']).next().unwrap_or(line))
    };
    let mut pip = run::program(servers::python_with_pip()?);
    pip.args(["-m", "pip", "install", "--quiet", "--no-compile", "--only-binary=:all:"]);
    pip.args(["--platform", "win_amd64", "--python-version", PYTHON, "--target"]);
    pip.arg(directory.join("Lib/site-packages"));
    run::quietly(pip.args(wanted.lines().filter(is_used)).args(WINDOWS_ONLY))?;
    run::write(&stamp, wanted)?;
    Ok(directory)
}

/// Builds the extension, and copies it and the package into the Python in the directory `python`.
fn install_package(toolchain: &Toolchain, python: &Path) -> Result {
    let mut build = toolchain.cargo();
    build.args(["build", "--quiet", "--locked", "-p", "redismutex-python"]);
    run::run(build.env("PYO3_BUILD_EXTENSION_MODULE", "1"))?;
    let package = python.join("Lib/site-packages/redismutex");
    let _ = fs::remove_dir_all(&package);
    run::run(run::program("cp").args(["-R", "python/python/redismutex"]).arg(&package))?;
    let extension = run::built()?.join(TARGET).join("debug/_core.dll");
    run::run(run::program("cp").arg(extension).arg(package.join("_core.pyd")))
}
