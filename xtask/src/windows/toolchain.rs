//! The cross toolchain: Rust's standard library for Windows, MinGW-w64 and Wine.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::check::tree;
use crate::run::{self, Result, cargo, program, root};
use crate::servers;

pub(super) const TARGET: &str = "x86_64-pc-windows-gnu";
const GCC: &str = "x86_64-w64-mingw32-gcc";

/// The compiler and the runner for [`TARGET`].
pub(crate) struct Toolchain {
    /// The standard library that was built here, if rustup's is not installed.
    sysroot: Option<PathBuf>,
    /// A private directory, which is the temporary directory of the programs under Wine.
    pub(super) temp: PathBuf,
}

impl Toolchain {
    pub(super) fn new() -> Result<Self> {
        let sysroot = if is_std_installed()? { None } else { Some(build_std()?) };
        let temp = std::env::temp_dir().join(format!("redismutex-wine-{}", std::process::id()));
        let created = DirBuilder::new().mode(0o700).create(&temp);
        created.map_err(|error| format!("{}: {error}", temp.display()))?;
        Ok(Self { sysroot, temp })
    }

    /// A `cargo` command that builds for Windows and runs tests under Wine.
    pub(super) fn cargo(&self) -> Command {
        let mut cargo = with_prefix(cargo());
        cargo.env("CARGO_BUILD_TARGET", TARGET);
        cargo.env("CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER", "wine");
        if let Some(sysroot) = &self.sysroot {
            cargo.env("CARGO_ENCODED_RUSTFLAGS", format!("--sysroot={}", sysroot.display()));
        }
        cargo
    }

    /// A `wine` command, to which the caller adds the program and its arguments.
    pub(super) fn wine(&self) -> Command {
        with_prefix(program("wine"))
    }

    /// Creates or updates the Wine prefix. Call this before running a program.
    pub(super) fn prepare_wine(&self) -> Result {
        fs::create_dir_all(directory()).map_err(|error| format!("target/windows: {error}"))?;
        // Wine takes the temporary directory from its registry, and not from the environment.
        let temp = format!("Z:{}", self.temp.display()).replace('/', "\\");
        let mut reg = self.wine();
        reg.args(["reg", "add", r"HKCU\Environment", "/f", "/v", "TMP", "/d", &temp]);
        run::run(reg.stdout(Stdio::null()))?;
        let dll = directory().join("prefix/drive_c/windows/system32/bcryptprimitives.dll");
        if !dll.exists() {
            let source = "xtask/src/windows/process_prng.c";
            run::run(program(GCC).args(["-shared", source, "-ladvapi32", "-o"]).arg(dll))?;
        }
        Ok(())
    }
}

impl Drop for Toolchain {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.temp);
    }
}

fn directory() -> PathBuf {
    root().join("target/windows")
}

/// Selects a prefix of the project's own. The overrides stop Wine from downloading Mono and Gecko,
/// and from adding entries to the user's menus.
fn with_prefix(mut command: Command) -> Command {
    command.env("WINEPREFIX", directory().join("prefix")).env("WINEDEBUG", "-all");
    command.env("WINEDLLOVERRIDES", "mscoree,mshtml,winemenubuilder.exe=");
    command
}

/// Fails if the standard library for [`TARGET`] is not installed, and its source not to be had.
pub(crate) fn require_std() -> Result {
    if is_std_installed()? {
        return Ok(());
    }
    std_source().map(drop).map_err(|why| format!("needs Rust for Windows: {why}"))
}

fn is_std_installed() -> Result<bool> {
    Ok(Path::new(&rustc(&["--print", "target-libdir", "--target", TARGET])?).is_dir())
}

fn rust_version() -> Result<String> {
    Ok(rustc(&["--version"])?.split(' ').nth(1).ok_or("rustc prints no version")?.to_owned())
}

/// Where the standard library is built for this version of the compiler.
fn std_directory() -> Result<PathBuf> {
    Ok(directory().join(format!("rust-{}", rust_version()?)))
}

fn rustc(args: &[&str]) -> Result<String> {
    Ok(run::quietly(program("rustc").args(args))?.trim().to_owned())
}

/// Builds the standard library once for each version of the compiler, and returns its sysroot.
fn build_std() -> Result<PathBuf> {
    let work = std_directory()?;
    let sysroot = work.join("sysroot");
    if sysroot.is_dir() {
        return Ok(sysroot);
    }
    println!("  building the standard library (`rustup target add {TARGET}` is quicker)");
    let library = std_source()?;
    let mut build = cargo();
    build.args(["build", "--quiet", "--release", "--locked", "--features", "backtrace"]);
    build.arg("--manifest-path").arg(library.join("sysroot/Cargo.toml"));
    build.args(["--target", TARGET, "--target-dir"]).arg(work.join("build"));
    // The standard library uses unstable features. Optimizing it would only slow the build down.
    let flags = "-Zforce-unstable-if-unmarked -Copt-level=0 -Zshare-generics=no --cap-lints=allow";
    run::run(build.env("RUSTC_BOOTSTRAP", "1").env("RUSTFLAGS", flags))?;
    // Each crate has a directory of its own, and a sysroot has one for all.
    let crates = work.join("build").join(TARGET).join("release/build");
    let built = work.join("libraries");
    for file in tree::files(&crates) {
        if let Some(name) = file.file_name()
            && file.extension().is_some_and(|it| it == "rlib" || it == "rmeta")
        {
            run::write(&built.join(name), run::read(&crates.join(&file))?)?;
        }
    }
    // The linker puts these two objects around every program.
    for name in ["rsbegin", "rsend"] {
        let mut compile = program("rustc");
        compile.env("RUSTC_BOOTSTRAP", "1").args(["--target", TARGET, "--emit=obj", "--out-dir"]);
        run::run(compile.arg(&built).arg(library.join(format!("rtstartup/{name}.rs"))))?;
    }
    let parent = sysroot.join("lib/rustlib").join(TARGET);
    let moved = fs::create_dir_all(&parent).and_then(|()| fs::rename(built, parent.join("lib")));
    moved.map_err(|error| format!("{}: {error}", parent.display()))?;
    Ok(sysroot)
}

/// The source of the standard library: rustup's `rust-src` component, or else conda-forge's.
fn std_source() -> Result<PathBuf> {
    const LIBRARY: &str = "lib/rustlib/src/rust/library";
    let installed = Path::new(&rustc(&["--print", "sysroot"])?).join(LIBRARY);
    if installed.is_dir() {
        return Ok(installed);
    }
    let source = std_directory()?.join("source");
    servers::install_package(&format!("rust-src=={}", rust_version()?), &source, None)
        .map_err(|why| format!("cannot fetch rust-src: {why}; run `rustup target add {TARGET}`"))?;
    Ok(source.join(LIBRARY))
}
