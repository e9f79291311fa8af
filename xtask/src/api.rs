//! `cargo xtask api`: lists the public API in files, so that changes to the API show in diffs.

use std::fs;

use crate::run::{Result, cargo, on_path, quietly, root};

const CRATES: &[&str] = &["redismutex", "redismutex-tower"];

/// Writes the lists. With `check`, only verifies that they are up to date.
pub(crate) fn command(check: bool) -> Result {
    if on_path("cargo-public-api").is_none() {
        return Err("needs another tool: cargo install cargo-public-api".to_owned());
    }
    for name in CRATES {
        let mut list = cargo();
        // The tool reads rustdoc's unstable JSON output.
        list.env("RUSTC_BOOTSTRAP", "1").args(["public-api", "--all-features", "-sss", "-p", name]);
        list.args(["--target-dir", "target/api"]);
        let (is, file) =
            (quietly(&mut list)?, root().join(format!("crates/{name}/public-api.txt")));
        if check && fs::read_to_string(&file).unwrap_or_default() != is {
            return Err(format!("the API of {name} has changed: run `cargo xtask api`"));
        }
        fs::write(&file, is).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    Ok(())
}
