//! Cross builds with Zig as the C compiler and linker. Zig includes musl, and the list of symbols
//! of macOS's C library.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::python::Venv;
use crate::run::{self, Result, root};
use crate::toolchain::Toolchain;

const PACKAGES: [&str; 2] = ["ziglang==0.17.1", "cargo-zigbuild==0.25.1"];
const DIRECTORY: &str = "target/tools/zig";

pub(super) struct Zig {
    venv: Venv,
    toolchain: Toolchain,
    target: &'static str,
}

impl Zig {
    pub(super) fn install(toolchain: Toolchain, target: &'static str) -> Result<Self> {
        let venv = Venv::create(Path::new("python3"), root().join(DIRECTORY))?;
        run::run(venv.pip_install().args(PACKAGES))?;
        Ok(Self { venv, toolchain, target })
    }

    /// The Cargo command `line`, such as `build -p NAME`, for the target.
    pub(super) fn cargo(&self, line: &str, rustflags: &[&str]) -> Command {
        let mut cargo = self.venv.command(&format!("cargo-zigbuild {line} --quiet --locked"));
        self.toolchain.activate(cargo.args(["--target", self.target]));
        let mut rustflags = rustflags.to_vec();
        if !self.toolchain.has_std(self.target) {
            cargo.arg("-Zbuild-std").env("RUSTC_BOOTSTRAP", "1");
            // Only a prebuilt standard library comes with a C library and its start-up objects.
            rustflags.push("-Clink-self-contained=no");
        }
        cargo.env("CARGO_ENCODED_RUSTFLAGS", rustflags.join("\x1f"));
        cargo.env("PYO3_BUILD_EXTENSION_MODULE", "1");
        // By default, both tools keep their caches in the home directory.
        let cache = root().join(DIRECTORY).join("cache");
        cargo.env("CARGO_ZIGBUILD_CACHE_DIR", &cache).env("ZIG_GLOBAL_CACHE_DIR", &cache);
        cargo
    }

    /// The program or library `name`. Fails if no build has linked it.
    pub(super) fn linked(&self, name: &str) -> Result<PathBuf> {
        let file = self.toolchain.built(self.target).join(name);
        if !file.is_file() {
            return Err(format!("Cargo has not linked {}", file.display()));
        }
        println!("  linked for {}: {name}", self.target);
        Ok(file)
    }
}
