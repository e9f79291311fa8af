//! `cargo xtask slow fuzz`.

use crate::run::{self, Result, cargo, root};

/// Makes a rebuild after a small change quick.
const QUICK_BUILD: [(&str, &str); 1] = [("CARGO_PROFILE_RELEASE_INCREMENTAL", "true")];

/// Fuzzes the parsers for `seconds`, under a memory limit. The corpus stays in `target/fuzz`.
pub(super) fn command(seconds: u64) -> Result {
    let corpus = root().join("target/fuzz/corpus");
    std::fs::create_dir_all(&corpus).map_err(|error| format!("{}: {error}", corpus.display()))?;
    let mut fuzz = cargo();
    // No sanitizer: the parsers have no unsafe code, and a sanitizer needs a nightly compiler.
    fuzz.args([
        "fuzz",
        "run",
        "--sanitizer=none",
        "--features=harness,libfuzzer-sys/link_libfuzzer",
    ]);
    fuzz.args(["--target-dir=target/fuzz", "parsers"]).arg(corpus).envs(QUICK_BUILD);
    fuzz.args(["--", "-dict=fuzz/parsers.dict", "-rss_limit_mb=256", "-max_len=8192"]);
    run::run(fuzz.arg(format!("-max_total_time={seconds}")))
}
