//! `cargo xtask release`: builds and verifies all release artifacts, without publishing them.

use crate::installs::{Sandbox, artifact};
use crate::run::{self, Result, cargo, on_path, root};
use crate::{package, python};

/// Zig links against glibc 2.28, whatever this system has. maturin fails if the extension module or
/// the program breaks the manylinux policy.
pub(crate) const MANYLINUX: &str =
    "--locked --zig --compatibility manylinux_2_28 --auditwheel check";
pub(crate) const MANYLINUX_TOOLS: &[&str] = &["maturin==1.17.3", "ziglang==0.17.1"];

pub(crate) fn command() -> Result {
    // All crates go in one call, so that Cargo builds each against the packaged form of the others.
    run::run(cargo().args(["publish", "--workspace", "--dry-run", "--locked"]))?;
    if on_path("musl-gcc").is_some() {
        package::command(None)?;
    } else {
        println!("  left out: the static program, as there are no musl-tools here");
    }
    wheel()
}

/// `cargo xtask wheel`: builds the sdist and a wheel of the last commit, and tries the wheel.
pub(crate) fn wheel() -> Result {
    let sandbox = Sandbox::new("release")?;
    let dist = root().join("target/dist");
    let _ = std::fs::remove_dir_all(&dist);
    sandbox.add_tools(MANYLINUX_TOOLS)?;
    let mut build = sandbox.tool("pyproject-build");
    build.args(["--no-isolation", "--sdist", "--wheel", "-o"]).arg(&dist).envs(package::LTO);
    if cfg!(all(target_os = "linux", target_env = "gnu")) {
        build.env("MATURIN_PEP517_ARGS", MANYLINUX).env("RUSTFLAGS", system_unwinder()?);
    }
    run::run(build.arg(sandbox.clone_source()?))?;
    let wheel = artifact(&dist, "whl")?;
    sandbox.check_pip_install("wheel", &wheel)?;
    python::test_release_wheel(&wheel)?;
    println!("the sdist and the wheel are in target/dist");
    Ok(())
}

/// The `RUSTFLAGS` that link libgcc's unwinder instead of Zig's. Python ends a daemon thread
/// through libgcc's, and the process crashes if the extension module has another.
fn system_unwinder() -> Result<String> {
    let library = run::quietly(run::program("cc").arg("-print-file-name=libgcc_s.so.1"))?;
    Ok(format!("-Clink-arg={} -Clink-arg=-Wl,--allow-shlib-undefined", library.trim()))
}
