//! Rust compilers for other targets.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::run::{self, Result, program};
use crate::servers;

/// The workspace's `rust-version`.
const VERSION: &str = env!("CARGO_PKG_RUST_VERSION");

pub(crate) struct Toolchain {
    bin: PathBuf,
    /// A target directory of its own, so that the normal build is not invalidated.
    target_dir: PathBuf,
}

impl Toolchain {
    /// Rust [`VERSION`], with the standard library for `target`: rustup's if that is installed, or
    /// else a download.
    pub(crate) fn find(target: &str) -> Result<Self> {
        Self::find_or_fetch(target, &format!("rust-std-{target}"))
    }

    /// Like [`Self::find`], for a `target` that conda-forge lacks. A download then has the source
    /// of the standard library, which the caller must let Cargo build.
    pub(crate) fn find_or_source(target: &str) -> Result<Self> {
        Self::find_or_fetch(target, "rust-src")
    }

    fn find_or_fetch(target: &str, std_package: &str) -> Result<Self> {
        let name = format!("rust-{VERSION}-{target}");
        let fetch = || {
            let packages = format!("rust={VERSION} {std_package}={VERSION}");
            let remedy = format!("rustup toolchain install {VERSION} --target {target}");
            servers::fetch_tools(&name, &packages, None)
                .map_err(|why| format!("{why}. This installs it: {remedy}"))
        };
        let installed = rustup_sysroot(VERSION).filter(|sysroot| has_std(sysroot, target));
        let sysroot = installed.map_or_else(fetch, Ok)?;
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
