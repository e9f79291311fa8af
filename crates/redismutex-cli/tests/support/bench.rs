//! The fixture of most tests: a private server, and the program set up to use it.

use super::{Running, becomes_true, is_ending, output, patience, program_at, read, start};
use redismutex_testkit::{Server, random_key_named};
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

/// A private server, a random key and a temporary directory.
pub(crate) struct Bench {
    pub(crate) server: Server,
    pub(crate) key: String,
    pub(crate) dir: tempfile::TempDir,
}

impl Bench {
    pub(crate) fn new(name: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { server: Server::start(), key: random_key_named(name), dir }
    }

    /// The program with this server in its environment.
    pub(crate) fn program(&self, args: &[&str]) -> Command {
        program_at(&self.url(), args)
    }

    /// The server's URL, with long timeouts.
    pub(crate) fn url(&self) -> String {
        self.server.url()
    }

    /// `redismutex run WORDS`, for a test that places the key and the command itself.
    pub(crate) fn run_words(&self, words: &[impl AsRef<OsStr>]) -> Command {
        let mut command = self.program(&["run"]);
        command.args(words);
        command
    }

    /// `redismutex run OPTIONS KEY -- COMMAND`.
    pub(crate) fn run(&self, options: &[&str], command: &[&str]) -> Command {
        let words = [&["run"], options, &[&*self.key, "--"], command].concat();
        self.program(&words)
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A script that holds the lock until it is ended, and its pid once it runs.
    pub(crate) fn hold(&self, options: &[&str]) -> Held {
        self.hold_with(options, "exec sleep 600")
    }

    /// The same with another body.
    pub(crate) fn hold_with(&self, options: &[&str], body: &str) -> Held {
        let flag = self.file(&format!("held-{}", random_key_named("n")));
        let script = format!("echo $$ > {0}.tmp; mv {0}.tmp {0}; {body}", flag.display());
        let mut process = start(self.run(options, &["sh", "-c", &script]));
        if !becomes_true(|| flag.exists()) {
            let output = process.end();
            panic!("the holder did not begin: {output:?}");
        }
        Held { command: read(&flag).trim().parse().unwrap(), process }
    }

    /// Checks that `command` has ended or has its SIGTERM when the next holder starts.
    pub(crate) fn assert_told_before_the_next(&self, command: i32) {
        if !redismutex_testkit::has_procfs("whether the command is told before the next starts") {
            return;
        }
        let look = format!("cat /proc/{command}/status 2>/dev/null; true");
        let seen = output(self.run(&["-w", patience()], &["sh", "-c", &look])).code(0).stdout;
        assert!(is_ending(&seen), "it works on: {seen}");
    }
}

/// A lock that is held by a running `redismutex run`.
pub(crate) struct Held {
    /// The pid of what runs under the lock.
    pub(crate) command: i32,
    pub(crate) process: Running,
}
