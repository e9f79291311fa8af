//! Builds the wheel for Linux on ARM, and takes a lock with it under qemu.

use std::fs;
use std::path::{Path, PathBuf};

use crate::demo::Server;
use crate::installs::{PYTHON_LOCK, RUN, expect_lock};
use crate::python::Venv;
use crate::release::{MANYLINUX, MANYLINUX_TOOLS};
use crate::run::{self, Result, program, root};
use crate::servers;
use crate::toolchain::Toolchain;

const TARGET: &str = "aarch64-unknown-linux-gnu";
const PYTHON: &str = "3.12";
const EMULATOR_PACKAGES: [&str; 3] =
    ["qemu-user-static", "libc6-arm64-cross", "libgcc-s1-arm64-cross"];

/// Runs its arguments with the emulator `$0` registered for ARM programs, because `redismutex run`
/// executes its own file. In a user namespace the registration is private.
const WITH_BINFMT: &str = r#"
binfmt=/proc/sys/fs/binfmt_misc
mount -t binfmt_misc none $binfmt || { echo 'this step needs Linux 6.7 or newer' >&2; exit 1; }
printf %s ':arm64:M:18:\xb7\x00::'"$0:F" > $binfmt/register && exec "$@""#;

pub(super) fn toolchain() -> Result<Toolchain> {
    Toolchain::find(TARGET)
}

pub(super) fn take_lock() -> Result {
    let debian = root().join(run::UNPACKED).join("usr");
    EMULATOR_PACKAGES.into_iter().try_for_each(servers::unpack)?;
    let python =
        servers::fetch_tools("python-arm", &format!("python={PYTHON}"), Some("linux-aarch64"))?;
    let site = install_wheel()?;
    let server = Server::of(None)?;
    let emulated = |file: PathBuf| {
        let mut command = program("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", WITH_BINFMT]);
        command.arg(debian.join("bin/qemu-aarch64-static")).arg(file);
        command.env("QEMU_LD_PREFIX", debian.join("aarch64-linux-gnu")).env("PYTHONPATH", &site);
        command.env("REDISMUTEX_URL", &server.url);
        command
    };
    expect_lock("Python", emulated(python.join("bin/python3")).args(["-c", PYTHON_LOCK]))?;
    expect_lock("the command line", emulated(site.join("bin/redismutex")).args(RUN))
}

/// Builds and installs the wheel, and returns the directory for `PYTHONPATH`.
fn install_wheel() -> Result<PathBuf> {
    let venv = Venv::create(Path::new("python3"), root().join("target/arm/venv"))?;
    run::run(venv.pip_install().args(MANYLINUX_TOOLS))?;
    let toolchain = toolchain()?;
    let wheel =
        venv.build_wheel(&format!("{MANYLINUX} --target {TARGET}"), |pip| toolchain.activate(pip))?;
    let site = root().join("target/arm/site");
    let _ = fs::remove_dir_all(&site);
    let mut pip = venv.pip_install();
    pip.args(["--platform", "manylinux_2_28_aarch64", "--python-version", PYTHON]);
    run::run(pip.args(["--only-binary=:all:", "--target"]).arg(&site).arg(wheel))?;
    Ok(site)
}
