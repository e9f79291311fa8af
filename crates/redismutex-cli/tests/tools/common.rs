//! The program and a server for a test.

#[path = "../common/limits.rs"]
pub(crate) mod limits;

use redismutex::Once;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::{LONG_LEASE, Server};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

pub(crate) use redismutex_testkit::PATIENCE;

/// `redismutex` with these arguments on this server.
pub(crate) fn program(url: &str, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_redismutex"));
    command.args(args).env_remove("REDIS_URL").env_remove("COLUMNS").env_remove("NO_COLOR");
    command.env("REDISMUTEX_URL", url).stdin(Stdio::null());
    command
}

/// What came of a call.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Calls it to its end.
pub(crate) fn call(url: &str, args: &[&str]) -> CommandOutput {
    program(url, args).output().unwrap().into()
}

/// A running call whose standard error can be read meanwhile. It does not outlive the test.
pub(crate) struct Logged {
    child: Child,
    log: tempfile::NamedTempFile,
}

impl Logged {
    pub(crate) fn start(url: &str, args: &[&str]) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        Self { child: program(url, args).stderr(log.reopen().unwrap()).spawn().unwrap(), log }
    }

    fn err(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until standard error has `text`.
    pub(crate) fn says(&self, text: &str) {
        until(&format!("it says {text:?}"), || self.err().contains(text));
    }

    pub(crate) fn end(mut self) -> CommandOutput {
        until("it ends", || self.child.try_wait().unwrap().is_some());
        let code = self.child.wait().unwrap().code().unwrap_or(-1);
        CommandOutput { code, out: String::new(), err: self.err() }
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("standard error: {}", self.err());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Somebody who holds and waits, by the library.
pub(crate) fn client(server: &Server, label: &str) -> RedisMutex {
    let builder = RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE);
    builder.label(label).connect().unwrap()
}

/// A lock that `label` holds.
pub(crate) fn held(server: &Server, key: &str, label: &str) -> Guard {
    client(server, label).acquire(key).unwrap()
}

/// Adds enough unrelated keys that repeated scans are paced. One scan takes about 30 steps.
pub(crate) fn make_large(server: &Server) {
    fill(server, 60_000);
}

/// Adds `count` unrelated keys, in steps: one long script makes a starved server answer BUSY.
pub(crate) fn fill(server: &Server, count: usize) {
    let script = "for i = ARGV[1] + 1, ARGV[1] + 2000 do redis.call('SET', i, '') end";
    let admin = server.admin();
    for done in (0..count).step_by(2000) {
        admin.cmd(&["EVAL", script, "0", &done.to_string()]);
    }
}

/// A run of `once` by `label` that ended with this exit code.
pub(crate) fn ran_once(server: &Server, key: &str, label: &str, exit_code: u8) {
    // No test sees two periods: the next one begins in 2032.
    let period = Duration::from_secs(9 * 365 * 24 * 3600);
    match client(server, label).once(key, period).unwrap() {
        Once::Run(turn) => turn.finish(exit_code).unwrap(),
        done => panic!("it had its turn: {done:?}"),
    }
}

/// Until it is so; panics if that is not to be.
pub(crate) fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < PATIENCE, "never: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// The URL for a user of the server with the password `pw`.
pub(crate) fn url_of(server: &Server, user: &str, rules: &[&str]) -> String {
    let rules = [&["reset", "on", ">pw"], rules].concat();
    server.admin().acl_setuser(user, &rules);
    server.url().replace("redis://", &format!("redis://{user}:pw@"))
}
