//! Delays single threads of the test processes at random, through `delays/preload.c`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use crate::run::{self, Result, program, root};

/// The preloaded library replaces functions of glibc.
pub(crate) const ARE_AVAILABLE: bool = cfg!(all(target_os = "linux", target_env = "gnu"));

/// The seed of the current round of `stress`, and `None` in every other command.
static SEED: Mutex<Option<u64>> = Mutex::new(None);

pub(crate) fn seed() -> Option<u64> {
    *SEED.lock().expect("no step panics")
}

pub(crate) fn set_seed(seed: u64) {
    *SEED.lock().expect("no step panics") = Some(seed);
}

fn library() -> Result<PathBuf> {
    Ok(run::built()?.join("delays.so"))
}

pub(crate) fn build() -> Result {
    let mut cc = program("cc");
    cc.args(["-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-o"]).arg(library()?);
    run::run(cc.arg(root().join("xtask/src/delays/preload.c")).args(["-ldl", "-lpthread"]))
}

/// Gives `tests` and its descendants the delays of the current seed, if there is one. The library
/// is copied to `temp`, because some tests run programs as another user.
pub(crate) fn preload(tests: &mut Command, temp: &Path) -> Result {
    if ARE_AVAILABLE && let Some(seed) = seed() {
        let copy = temp.join("delays.so");
        fs::copy(library()?, &copy).map_err(|error| format!("cannot copy delays.so: {error}"))?;
        tests.env("LD_PRELOAD", copy).env("REDISMUTEX_DELAY_SEED", seed.to_string());
    }
    Ok(())
}
