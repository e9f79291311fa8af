//! Runs other people's software in a network namespace with only loopback, because tracing agents
//! and cloud SDKs ask metadata addresses by default.

use crate::python::Venv;
use crate::run::{self, Result};
use std::path::PathBuf;
use std::process::Command;

const WITH_LOOPBACK: &str = r#"ip link set lo up && exec "$@""#;

/// An environment whose programs have no network. Only its installations have one.
pub(crate) struct Isolated(Venv);

impl Isolated {
    pub(super) fn new(venv: Venv) -> Result<Self> {
        let isolated = Self(venv);
        run::quietly(&mut isolated.command("true")).map_err(|error| {
            format!("needs Linux with `unshare` and `ip`, and root or user namespaces ({error})")
        })?;
        Ok(isolated)
    }

    /// See [`Venv::command`].
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = self.0.activated("unshare");
        if !rustix::process::geteuid().is_root() {
            command.arg("--map-root-user");
        }
        command.args(["--net", "sh", "-c", WITH_LOOPBACK, "sh"]).args(line.split_whitespace());
        command
    }

    /// See [`Venv::test_with`].
    pub(super) fn test_with(&self, packages: &[&str], line: &str) -> Result {
        self.0.test_by(self.command(line), packages, line)
    }

    /// Downloads the newest source distributions of `packages`, and returns their directory.
    pub(super) fn download_sources(&self, packages: &[&str]) -> Result<PathBuf> {
        let place = run::root().join("target/clients/sources");
        let _ = std::fs::remove_dir_all(&place);
        let mut pip = self.0.command("pip download --quiet --disable-pip-version-check --no-deps");
        pip.args(["--no-binary", &packages.join(",")]).arg("--dest").arg(&place);
        run::run(pip.args(packages))?;
        Ok(place)
    }
}
