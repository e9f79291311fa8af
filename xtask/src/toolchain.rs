//! Rust compilers other than the developer's own.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::run::{self, Result, program};
use crate::servers;

/// The workspace's `rust-version`.
pub(crate) const OLDEST: &str = env!("CARGO_PKG_RUST_VERSION");

/// Everything that a user builds: the libraries, the command line, the extension, xtask and the
/// tests.
pub(crate) const EVERYTHING: &str =
    "--quiet --locked --workspace --exclude redismutex-fuzz --all-features --all-targets";

pub(crate) struct Toolchain {
    bin: PathBuf,
    /// A target directory of its own, so that the normal build is not invalidated.
    target_dir: PathBuf,
}

impl Toolchain {
    /// Rust `version`, with the standard library for `target`: rustup's if that is installed, or
    /// else a download.
    pub(crate) fn find(version: &str, target: Option<&str>) -> Result<Self> {
        let std = target.map(|it| format!("rust-std-{it}"));
        Self::find_or_fetch(version, target, std.as_deref())
    }

    /// Like [`Self::find`], for a `target` that conda-forge lacks. A download then has the source
    /// of the standard library, which the caller must let Cargo build.
    pub(crate) fn find_or_source(version: &str, target: &str) -> Result<Self> {
        Self::find_or_fetch(version, Some(target), Some("rust-src"))
    }

    fn find_or_fetch(
        version: &str,
        target: Option<&str>,
        std_package: Option<&str>,
    ) -> Result<Self> {
        let name = [&["rust", version], target.as_slice()].concat().join("-");
        let fetch = || {
            let std = std_package.map(|it| format!(" {it}={version}")).unwrap_or_default();
            servers::fetch_tools(&name, &format!("rust={version}{std}"), None).map_err(|why| {
                let target = target.map(|it| format!(" --target {it}")).unwrap_or_default();
                format!("{why}. This installs it: rustup toolchain install {version}{target}")
            })
        };
        let sysroot = rustup_sysroot(version)
            .filter(|sysroot| target.is_none_or(|target| has_std(sysroot, target)))
            .map_or_else(fetch, Ok)?;
        Ok(Self { bin: sysroot.join("bin"), target_dir: run::built()?.join(name) })
    }

    pub(crate) fn has_std(&self, target: &str) -> bool {
        self.bin.parent().is_some_and(|sysroot| has_std(sysroot, target))
    }

    /// The directory of the debug builds for `target`.
    pub(crate) fn built(&self, target: &str) -> PathBuf {
        self.target_dir.join(target).join("debug")
    }

    /// Makes `command` and its children compile with this toolchain.
    pub(crate) fn activate(&self, command: &mut Command) {
        run::prepend_to_path(command, &self.bin);
        command.env("CARGO", self.bin.join("cargo")).env("RUSTC", self.bin.join("rustc"));
        command.env("CARGO_TARGET_DIR", &self.target_dir);
    }

    /// The command `line`, whose program is one of this toolchain.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = program(self.bin.join(words.next().unwrap_or_default()));
        self.activate(command.args(words));
        command
    }
}

/// Compiles [`EVERYTHING`] with the oldest Rust that the manual promises.
pub(crate) fn check_oldest() -> Result {
    let toolchain = Toolchain::find(OLDEST, None)?;
    print!("  {}", run::quietly(&mut toolchain.command("rustc --version"))?);
    run::run(&mut toolchain.command(&format!("cargo check --keep-going {EVERYTHING}")))
}

fn has_std(sysroot: &Path, target: &str) -> bool {
    sysroot.join("lib/rustlib").join(target).is_dir()
}

fn rustup_sysroot(version: &str) -> Option<PathBuf> {
    let list = run::quietly(program("rustup").args(["toolchain", "list"])).ok()?;
    let is_wanted =
        |name: &&str| name.strip_prefix(version).is_some_and(|rest| rest.starts_with(['.', '-']));
    let print = ["run", list.split_whitespace().find(is_wanted)?, "rustc", "--print", "sysroot"];
    Some(run::quietly(program("rustup").args(print)).ok()?.trim().into())
}
