//! Runs parts of a test in child processes, which the test can kill and stop.
//!
//! A test program starts itself again and runs one of its own tests, the *worker*, which is
//! marked `#[ignore]` and does nothing unless it was given a role:
//!
//! ```no_run
//! # mod example {
//! use redismutex_testkit::child;
//! use std::time::Duration;
//!
//! #[test]
//! #[ignore = "runs in a child process"]
//! fn worker() {
//!     let Some(role) = child::role() else { return };
//!     let url = std::env::var("URL").expect("the parent sets it");
//!     child::say("holding");
//! }
//!
//! #[test]
//! fn a_crashed_holder_blocks_nobody_for_long() {
//!     let holder = child::spawn("worker", "holder", &[("URL", "redis://…")]);
//!     assert!(holder.heard("holding", Duration::from_secs(10)));
//!     holder.kill9();
//! }
//! # }
//! ```

use std::env;
use std::fmt;
use std::io::{BufRead, BufReader};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::process::{OwnedProcess, PauseGuard};
use crate::server::{bound_command, spawn as spawn_bound};

const ROLE: &str = "REDISMUTEX_TEST_ROLE";
/// The prefix that separates a worker's messages from the output of the test harness.
const MARK: &str = "@say ";

/// The role that the parent gave to this child process. `None` in the parent.
#[must_use]
pub fn role() -> Option<String> {
    env::var(ROLE).ok()
}

/// Sends one line from a child process to its parent.
pub fn say(what: &str) {
    // Start with a newline, because the test harness may have left a line unfinished.
    println!("\n{MARK}{what}");
}

/// Runs one test of this test program, named like `module::worker`, in a child process. The child
/// is killed when the returned value is dropped or this process ends.
#[must_use]
pub fn spawn(test: &str, role: &str, env: &[(&str, &str)]) -> Process {
    let program = env::current_exe().expect("a test program knows its own path");
    let mut command = bound_command(&program);
    command.args([test, "--exact", "--include-ignored", "--nocapture"]);
    command.env(ROLE, role).envs(env.iter().copied());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = spawn_bound(command).expect("a test program can start itself");
    let output = child.stdout.take().expect("it is piped");
    let errors = child.stderr.take().expect("it is piped");
    let pid = child.id();
    let heard = Arc::new(OutputReader::default());
    let hearing = Arc::clone(&heard);
    thread::spawn(move || hearing.listen(BufReader::new(output)));
    // Copy the child's stderr to this test's output, which is shown only on failure.
    thread::spawn(move || {
        let lines = BufReader::new(errors).lines().map_while(Result::ok);
        lines.for_each(|line| println!("{line}"));
    });
    Process { process: OwnedProcess::new(child), pid, role: role.to_string(), heard }
}

/// A child process that runs one test, started by [`spawn`].
pub struct Process {
    process: OwnedProcess,
    pid: u32,
    role: String,
    heard: Arc<OutputReader>,
}

impl Process {
    /// The process id, even after the process has exited.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Waits until the worker has sent this message with [`say`]. Returns `false` on timeout.
    #[must_use]
    pub fn heard(&self, what: &str, timeout: Duration) -> bool {
        self.heard.wait(timeout, |output| output.messages.iter().any(|line| line == what))
    }

    #[must_use]
    pub fn said(&self) -> Vec<String> {
        self.heard.output().messages.clone()
    }

    /// Sends SIGKILL, unless the process has exited.
    pub fn kill9(&self) {
        self.process.kill9();
    }

    /// Stops the process with SIGSTOP until the returned value is dropped.
    #[must_use = "the process goes on as soon as this is dropped"]
    pub fn pause(&self) -> PauseGuard<'_> {
        self.process.pause()
    }

    /// Sends a signal, unless the process has been reaped.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Waits for the exit status. `None` on timeout, or after [`kill9`](Self::kill9).
    #[must_use]
    pub fn wait(&self, timeout: Duration) -> Option<ExitStatus> {
        // A worker's stdout closes only when the worker exits.
        if !self.heard.wait(timeout, |output| output.closed) {
            return None;
        }
        self.process.child().take().and_then(|mut child| child.wait().ok())
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} in the role of {:?}", self.pid, self.role)
    }
}

/// What a worker has written to its stdout so far.
#[derive(Default)]
struct WorkerOutput {
    messages: Vec<String>,
    closed: bool,
}

/// Collects a worker's output, and lets the test wait for it.
#[derive(Default)]
struct OutputReader {
    output: Mutex<WorkerOutput>,
    changed: Condvar,
}

impl OutputReader {
    fn output(&self) -> MutexGuard<'_, WorkerOutput> {
        self.output.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listen(&self, stdout: impl BufRead) {
        for line in stdout.lines().map_while(Result::ok) {
            match line.strip_prefix(MARK) {
                Some(said) => self.output().messages.push(said.to_string()),
                None if line.is_empty() => {}
                // Other output, such as a panic message, helps to debug a failure.
                None => println!("{line}"),
            }
            self.changed.notify_all();
        }
        self.output().closed = true;
        self.changed.notify_all();
    }

    /// Waits until `done` holds, the output ends or `timeout` passes. Returns `done`'s result.
    fn wait(&self, timeout: Duration, done: impl Fn(&WorkerOutput) -> bool) -> bool {
        let keep_waiting = |output: &mut WorkerOutput| !done(output) && !output.closed;
        let woken = self.changed.wait_timeout_while(self.output(), timeout, keep_waiting);
        done(&woken.unwrap_or_else(PoisonError::into_inner).0)
    }
}
