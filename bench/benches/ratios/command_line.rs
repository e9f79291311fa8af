//! Command line: compares `redismutex run KEY true` with `flock FILE true`, and with a process that
//! runs `true` under a lock but starts no guardian process.
//!
//! The program is the one that REDISMUTEX_PROGRAM names, or else target/release/redismutex.

use crate::BenchRun;
use redismutex::blocking::RedisMutex;
use redismutex_bench::rounds::alternate;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Calls in each round. A single call is too short to time on a busy machine.
const CALLS: u32 = 20;
const BUILT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/release/redismutex");

pub(crate) fn program() -> String {
    let program = std::env::var("REDISMUTEX_PROGRAM").unwrap_or_else(|_| BUILT.to_owned());
    assert!(Path::new(&program).exists(), "no {program}: cargo build --release -p redismutex-cli");
    program
}

pub(crate) fn run(run: &BenchRun) {
    let mut ours = Command::new(program());
    ours.args(["run", "job", "true"]).env("REDISMUTEX_URL", run.server.bare_url());
    let mut flock = Command::new("flock");
    flock.arg(run.server.dir().join("job")).arg("true");
    let compared = alternate(run.rounds, || each(&mut ours), || each(&mut flock));
    run.compared("run KEY true", "flock", compared);

    let mut alone =
        redismutex_bench::worker::command(&format!("unguarded {}", run.server.bare_url()));
    let compared = alternate(run.rounds, || each(&mut ours), || each(&mut alone));
    run.compared("run KEY true", "no guardian", compared);
}

/// The mean time of one run of `command`.
fn each(command: &mut Command) -> Duration {
    let began = Instant::now();
    for _ in 0..CALLS {
        let status = command.stdin(Stdio::null()).status().expect("it can be started");
        assert!(status.success(), "{command:?}: {status}");
    }
    began.elapsed() / CALLS
}

/// The baseline process: runs `true` under a lock, without the guardian process that `redismutex
/// run` starts to enforce the deadline.
pub(crate) fn worker(words: &[String]) {
    let mutex = RedisMutex::connect(&words[0]).expect("a mutex");
    let guard = mutex.acquire("job").expect("the lock");
    assert!(Command::new("true").status().expect("it can be started").success());
    guard.release().expect("the lock is ours");
}
