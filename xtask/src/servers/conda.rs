//! Servers and tools from [conda-forge](https://conda-forge.org), which builds every version for
//! every system.
//!
//! Needs Python with pip or venv, but no conda installation.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::run::{self, Result, is_executable, program, root};

/// A server version and its package.
pub(crate) struct Flavor {
    /// The name of the directory under `target/servers/` that the server is installed in.
    pub(crate) name: &'static str,
    program: &'static str,
    package: &'static str,
}

/// The library that installs conda packages, in its last version for Python 3.9.
const INSTALLER: &str = "py-rattler==0.25.0";

impl Flavor {
    /// The newest Valkey.
    pub(crate) const VALKEY: Self =
        Self { name: "valkey-9.1", program: "valkey-server", package: "valkey-server==9.1.0" };

    /// The first server with atomic slot migration.
    pub(crate) const VALKEY_9_0: Self =
        Self { name: "valkey-9.0", program: "valkey-server", package: "valkey-server==9.0.3" };

    /// The oldest version, which exercises the library's fallbacks for missing commands.
    pub(crate) const REDIS_6: Self =
        Self { name: "redis-6.2", program: "redis-server", package: "redis-server==6.2.6" };

    /// The last Redis before the licence changed, and the one that Valkey grew from.
    pub(crate) const REDIS_7_2: Self =
        Self { name: "redis-7.2", program: "redis-server", package: "redis-server==7.2.11" };

    pub(crate) const REDIS_8: Self =
        Self { name: "redis-8.8", program: "redis-server", package: "redis-server==8.8.0" };

    /// Another implementation of the protocol, on RocksDB. A download of 250 MB.
    pub(crate) const KVROCKS: Self =
        Self { name: "kvrocks-2.14", program: "kvrocks", package: "kvrocks==2.14.0" };

    /// Every version of Redis and Valkey, the oldest first.
    pub(crate) const ALL: &[Self] =
        &[Self::REDIS_6, Self::REDIS_7_2, Self::REDIS_8, Self::VALKEY_9_0, Self::VALKEY];

    /// The server's path from the workspace's root.
    pub(crate) fn place(&self) -> String {
        format!("target/servers/{}/bin/{}", self.name, self.program)
    }

    /// The server, if exactly this version is installed.
    pub(crate) fn present(&self) -> Option<PathBuf> {
        let installed = fs::read_to_string(self.directory().join(STAMP)).unwrap_or_default();
        let server = root().join(self.place());
        (installed == self.package && is_executable(&server)).then_some(server)
    }

    /// Installs into a temporary directory and renames that, so that a concurrent test never sees a
    /// partial installation.
    pub(crate) fn install(&self) -> Result<PathBuf> {
        println!("  {:<11} fetching {}", self.name, self.package);
        let work = self.directory().with_file_name(format!(".{}", self.name));
        let _ = fs::remove_dir_all(&work);
        install_package(self.package, &work, None)?;
        self.put(&work).map_err(|e| format!("cannot put {} into place: {e}", self.name))
    }

    fn put(&self, work: &Path) -> std::io::Result<PathBuf> {
        fs::write(work.join(STAMP), self.package)?;
        let _ = fs::remove_dir_all(self.directory());
        fs::rename(work, self.directory())?;
        Ok(root().join(self.place()))
    }

    fn directory(&self) -> PathBuf {
        root().join("target/servers").join(self.name)
    }
}

/// The directory `target/tools/NAME` with `packages`, which are installed if they are missing.
/// Compilers and interpreters record their own path, so they are installed in place.
pub(crate) fn fetch_tools(name: &str, packages: &str, platform: Option<&str>) -> Result<PathBuf> {
    let directory = root().join("target/tools").join(name);
    if fs::read_to_string(directory.join(STAMP)).unwrap_or_default() != packages {
        println!("  fetching {packages}");
        let _ = fs::remove_dir_all(&directory);
        install_package(packages, &directory, platform)
            .map_err(|why| format!("cannot fetch {packages}: {why}"))?;
        run::write(&directory.join(STAMP), packages)?;
    }
    Ok(directory)
}

/// Installs `package`, such as `name==1.2.3` or several with spaces between them, and its
/// dependencies into `directory`. `platform`, such as `win-64`, replaces that of this machine.
pub(crate) fn install_package(package: &str, directory: &Path, platform: Option<&str>) -> Result {
    let script = root().join("xtask/src/servers/install.py");
    let mut install = program(python()?);
    install.env("PYTHONPATH", installer()).arg(script).arg(package).arg(directory).args(platform);
    run::quietly(&mut install).map(drop).map_err(|why| without_command(&why))
}

/// The file that records the installed version, so that a new pin triggers a reinstall.
const STAMP: &str = ".from";

/// Installs [`INSTALLER`] if necessary, and returns the Python interpreter to run it with.
fn python() -> Result<PathBuf> {
    let python = with_pip()?;
    let can_import = ["-c", "import rattler"];
    if run::quietly(program(&python).env("PYTHONPATH", installer()).args(can_import)).is_err() {
        let mut pip = program(&python);
        pip.args(["-m", "pip", "install", "--quiet", "--upgrade", "--target"]);
        run::quietly(pip.arg(installer()).arg(INSTALLER)).map_err(|why| without_command(&why))?;
    }
    Ok(python)
}

fn installer() -> PathBuf {
    root().join("target/installer").join(INSTALLER)
}

/// The system's Python if it has pip, else that of a virtual environment: distributions often ship
/// Python without pip.
pub(crate) fn with_pip() -> Result<PathBuf> {
    if run::on_path("python3").is_none() {
        return Err("there is no python3 on PATH".to_owned());
    }
    if has_pip(&mut program("python3")) {
        return Ok("python3".into());
    }
    let venv = root().join("target/pip");
    let python = venv.join("bin/python");
    if !has_pip(&mut program(&python)) {
        run::quietly(program("python3").args(["-m", "venv"]).arg(&venv)).map_err(|_| {
            "python3 has neither pip nor venv. On Debian and Ubuntu, install python3-venv"
                .to_owned()
        })?;
    }
    Ok(python)
}

fn has_pip(python: &mut Command) -> bool {
    run::quietly(python.args(["-m", "pip", "--version"])).is_ok()
}

/// Strips the long command line from an error of [`run::quietly`].
fn without_command(why: &str) -> String {
    why.rsplit_once("` failed: ").map_or(why, |(_, reason)| reason).to_owned()
}
