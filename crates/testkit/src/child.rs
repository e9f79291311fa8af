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
use std::process::{self, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::server::{bound_command, spawn as spawn_bound};
use crate::signals;

const ROLE: &str = "REDISMUTEX_TEST_ROLE";
/// The prefix that separates a worker's messages from the output of the test harness.
const MARK: &str = "@say ";

/// In a child: the role that the parent gave it. In the parent, `None`.
#[must_use]
pub fn role() -> Option<String> {
    env::var(ROLE).ok()
}

/// In a child: sends one line to the parent.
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
    let heard = Arc::new(Messages::default());
    let hearing = Arc::clone(&heard);
    thread::spawn(move || hearing.listen(BufReader::new(output)));
    // Copy the child's stderr to this test's output, which is shown only on failure.
    thread::spawn(move || {
        let lines = BufReader::new(errors).lines().map_while(Result::ok);
        lines.for_each(|line| println!("{line}"));
    });
    Process { child: Mutex::new(Some(child)), pid, role: role.to_string(), heard }
}

/// A running worker.
pub struct Process {
    /// `None` once the process has been reaped.
    child: Mutex<Option<process::Child>>,
    pid: u32,
    role: String,
    heard: Arc<Messages>,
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
        self.heard.wait(timeout, |lines| lines.iter().any(|line| line == what))
    }

    #[must_use]
    pub fn said(&self) -> Vec<String> {
        self.heard.lines().0.clone()
    }

    /// Sends SIGKILL, unless the process has exited.
    pub fn kill9(&self) {
        if let Some(child) = self.child().take() {
            signals::kill9(child);
        }
    }

    /// Stops the process with SIGSTOP until the returned value is dropped.
    #[must_use = "the process goes on as soon as this is dropped"]
    pub fn pause(&self) -> PausedProcess<'_> {
        self.signal(Signal::SIGSTOP);
        PausedProcess(self)
    }

    pub fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    /// Sends a signal, unless the process has been reaped.
    pub fn signal(&self, signal: Signal) {
        if let Some(child) = self.child().as_ref() {
            signals::send(child, signal);
        }
    }

    /// Waits for the exit status. `None` on timeout, or after [`kill9`](Self::kill9).
    #[must_use]
    pub fn wait(&self, timeout: Duration) -> Option<ExitStatus> {
        // A worker's stdout closes only when the worker exits.
        if !self.heard.wait_for_end(timeout) {
            return None;
        }
        self.child().take().and_then(|mut child| child.wait().ok())
    }

    fn child(&self) -> MutexGuard<'_, Option<process::Child>> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} in the role of {:?}", self.pid, self.role)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill9();
    }
}

/// Resumes a stopped process on drop.
#[derive(Debug)]
pub struct PausedProcess<'a>(&'a Process);

impl PausedProcess<'_> {
    pub fn resume(self) {
        drop(self);
    }
}

impl Drop for PausedProcess<'_> {
    fn drop(&mut self) {
        self.0.resume();
    }
}

/// A worker's messages, and whether its stdout has closed.
#[derive(Default)]
struct Messages {
    lines: Mutex<(Vec<String>, bool)>,
    changed: Condvar,
}

impl Messages {
    fn lines(&self) -> MutexGuard<'_, (Vec<String>, bool)> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listen(&self, output: impl BufRead) {
        for line in output.lines().map_while(Result::ok) {
            match line.strip_prefix(MARK) {
                Some(said) => self.lines().0.push(said.to_string()),
                // Other output, such as a panic message, helps to debug a failure.
                None => println!("{line}"),
            }
            self.changed.notify_all();
        }
        self.lines().1 = true;
        self.changed.notify_all();
    }

    /// Waits until `done` holds, the output ends or `timeout` passes. Returns `done`'s result.
    fn wait(&self, timeout: Duration, done: impl Fn(&[String]) -> bool) -> bool {
        let deadline = Instant::now() + timeout;
        let mut lines = self.lines();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if done(&lines.0) || lines.1 || left.is_zero() {
                return done(&lines.0);
            }
            let woken = self.changed.wait_timeout(lines, left);
            lines = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn wait_for_end(&self, timeout: Duration) -> bool {
        let _ = self.wait(timeout, |_| false);
        self.lines().1
    }
}
