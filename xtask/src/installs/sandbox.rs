//! An empty directory outside the checkout, where the project is installed as a user would do it.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::demo::Server;
use crate::run::{self, Result};

/// The installers. `pip --python` needs pip 22.3.
const TOOLS: &[&str] = &["pip>=22.3", "build", "pipx", "uv"];

pub(crate) const PYTHON_LOCK: &str = "\
import os, redismutex
with redismutex.RedisMutex(os.environ['REDISMUTEX_URL']).acquire_lock('key') as mutex:
    print(mutex.fence)";

/// The arguments with which the command line takes a lock and prints its fencing token.
pub(crate) const RUN: [&str; 5] = ["run", "key", "--", "printenv", "REDISMUTEX_FENCE"];

/// A temporary directory with the installers in it, and a private server.
pub(crate) struct Sandbox {
    pub(super) dir: PathBuf,
    /// One Cargo target directory for all builds, so that dependencies are compiled once. It is
    /// not the checkout's, where Cargo would mistake these builds for builds of the checkout.
    target: PathBuf,
    /// The Cargo profile of the Python package and the command line.
    pub(super) profile: &'static str,
    server: Server,
}

impl Sandbox {
    pub(crate) fn new(profile: &'static str) -> Result<Self> {
        let server = Server::of(None)?;
        let target = run::built()?.join("installs");
        let dir = std::env::temp_dir().join(format!("redismutex-installs-{}", std::process::id()));
        fs::create_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let sandbox = Self { dir, target, profile, server };
        println!("in {}, with {}", sandbox.dir.display(), sandbox.server.about);
        run::run(sandbox.command("python3").args(["-m", "venv", "tools"]))?;
        sandbox.add_tools(TOOLS)?;
        Ok(sandbox)
    }

    pub(crate) fn add_tools(&self, packages: &[&str]) -> Result {
        run::run(self.tool("pip").args(["install", "--no-compile", "--upgrade"]).args(packages))
    }

    /// A command that runs in the sandbox and keeps the installers' state there.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            let inherited = ["CARGO_MANIFEST_", "CARGO_PKG_", "PYTHON", "REDISMUTEX_"];
            if inherited.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command.current_dir(&self.dir).env("CARGO_TARGET_DIR", &self.target);
        for name in ["PIP_CACHE_DIR", "PIPX_HOME", "PYTHONUSERBASE", "UV_CACHE_DIR"] {
            command.env(name, self.dir.join(name.to_lowercase()));
        }
        command.env("MATURIN_PEP517_ARGS", format!("--profile {}", self.profile));
        command.env("PIP_QUIET", "1").env("REDISMUTEX_URL", &self.server.url);
        command
    }

    /// A program of the installers' virtual environment, with that environment first on the PATH.
    pub(crate) fn tool(&self, name: &str) -> Command {
        let bin = self.dir.join("tools/bin");
        let mut command = self.command(bin.join(name));
        run::prepend_to_path(&mut command, &bin);
        command
    }

    /// Clones the last commit into `source`, and returns that directory.
    pub(crate) fn clone_source(&self) -> Result<PathBuf> {
        run::run(self.command("git").args(["clone", "--quiet", &super::git_url(), "source"]))?;
        Ok(self.dir.join("source"))
    }

    /// Installs `package` into a new virtual environment `name`, and takes a lock in each way.
    pub(crate) fn check_pip_install(&self, name: &str, package: impl AsRef<OsStr>) -> Result {
        run::run(self.command("python3").args(["-m", "venv", "--without-pip", name]))?;
        run::run(self.tool("pip").args(["--python", name, "install"]).arg(package))?;
        let bin = self.dir.join(name).join("bin");
        let python = || self.command(bin.join("python"));
        expect_lock(&format!("{name}: import redismutex"), python().args(["-c", PYTHON_LOCK]))?;
        expect_lock(
            &format!("{name}: redismutex"),
            self.command(bin.join("redismutex")).args(RUN),
        )?;
        expect_lock(&format!("{name}: python -m"), python().args(["-m", "redismutex"]).args(RUN))
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Runs `command`, which must take a lock and print its fencing token.
pub(crate) fn expect_lock(label: &str, command: &mut Command) -> Result {
    let (succeeded, output) = run::capture_stdout(command)?;
    match output.trim().parse::<u64>() {
        Ok(fence) if succeeded => println!("  {label}: locked, with fencing token {fence}"),
        _ => return Err(format!("{label} took no lock: `{}`", run::shown(command))),
    }
    Ok(())
}

/// The file in `dir` that has this `extension`.
pub(crate) fn artifact(dir: &Path, extension: &str) -> Result<PathBuf> {
    let mut files = fs::read_dir(dir).into_iter().flatten().flatten().map(|file| file.path());
    let found = files.find(|file| file.extension() == Some(extension.as_ref()));
    found.ok_or_else(|| format!("there is no .{extension} file in {}", dir.display()))
}
