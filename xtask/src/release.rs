//! `cargo xtask release`: builds and verifies all release artifacts, without publishing them.

use crate::package;
use crate::run::{self, Result, cargo, on_path, program};

pub(crate) fn command() -> Result {
    // One call for all crates: Cargo orders them and builds each against the others' packages.
    run::run(cargo().args(["publish", "--workspace", "--dry-run", "--locked"]))?;
    if on_path("musl-gcc").is_some() {
        package::command(None)?;
    } else {
        println!("  left out: the static program, as there are no musl-tools here");
    }
    if on_path("maturin").is_none() {
        println!("  left out: the source of the Python package, as there is no maturin here");
        return Ok(());
    }
    run::run(program("maturin").args(["sdist", "-m", "python/Cargo.toml", "--out", "target/sdist"]))
}
