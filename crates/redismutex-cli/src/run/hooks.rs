//! Runs `--on-start`, `--on-success` and `--on-failure`.

use super::guardian::OutputPipes;
use super::interrupt::interrupting_signal;
use super::output::OutputCapture;
use crate::args::RunArgs;
use crate::exit::{self, Failure};
use crate::process::{Handle, Orphans, ProcessTree};
use crate::report::{Event, Reporter, refusal_sentence};
use crate::signals::Signals;
use nix::libc::{SIGCONT, SIGKILL, SIGSTOP};
use nix::sys::signal::SigSet;
use std::cell::Cell;
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// `--on-success` or `--on-failure` is killed after this time, so that it cannot block the exit.
const HOOK_TIMEOUT: Duration = Duration::from_secs(60);

/// The hooks of one run. No hook runs unless the lock was acquired or the command is missing.
pub(super) struct Hooks<'a> {
    args: &'a RunArgs,
    report: &'a Reporter,
    has_started: Cell<bool>,
    is_without_lock: Cell<bool>,
    /// The tail of the command's output; `None` without `--hook-output`.
    captured: Option<OutputCapture>,
}

impl<'a> Hooks<'a> {
    /// With `--hook-output`, also returns the pipes that the command must write to.
    pub(super) fn new(
        args: &'a RunArgs,
        report: &'a Reporter,
    ) -> io::Result<(Self, Option<OutputPipes>)> {
        let (captured, output) = args.hook_output.then(OutputCapture::start).transpose()?.unzip();
        Ok((Self::before_start(args, report, captured), output))
    }

    fn before_start(
        args: &'a RunArgs,
        report: &'a Reporter,
        captured: Option<OutputCapture>,
    ) -> Self {
        Self { args, report, has_started: false.into(), is_without_lock: false.into(), captured }
    }

    /// Hides the fence and the token of an outer lock from the hooks, as from the command.
    pub(super) fn set_without_lock(&self) {
        self.is_without_lock.set(true);
    }

    pub(super) fn at_start(&self) {
        self.has_started.set(true);
        if let Some(line) = &self.args.on_start {
            self.start(line, None, &[]);
        }
    }

    /// Runs the end hook after the release, and waits for it because a container stops when this
    /// process exits. A signal interrupts the wait, is forwarded to the hook, and is returned.
    pub(super) fn at_end(&self, code: u8, signals: &Signals) -> Option<i32> {
        // Wait for the output even if there is no hook, because exiting now would truncate it.
        let captured = self.captured.as_ref().map_or(Ok(Vec::new()), |it| it.end(signals));
        let captured = match captured {
            Ok(captured) => captured,
            Err(number) => return Some(number),
        };
        let line = if code == 0 { &self.args.on_success } else { &self.args.on_failure };
        let cannot_start = matches!(code, exit::NOT_EXECUTABLE | exit::NOT_FOUND);
        if !self.has_started.get() && !cannot_start {
            return None;
        }
        let line = line.as_ref()?;
        self.run(line, code, &captured, signals)
    }

    /// Runs `--on-failure` for a command that was not found. Returns `failure`, or the exit code
    /// for a signal that ended the hook.
    pub(super) fn not_found(
        args: &'a RunArgs,
        report: &'a Reporter,
        failure: Failure,
        caught: Option<&Rc<Signals>>,
    ) -> Result<u8, Failure> {
        let line = match &args.on_failure {
            Some(line) if failure.code != exit::USAGE => line,
            _ => return Err(failure),
        };
        let signals = match caught {
            Some(signals) => signals,
            None => &Rc::new(Signals::catch_all()?),
        };
        let input = if args.hook_output { format!("{}\n", failure.message) } else { String::new() };
        let hooks = Self::before_start(args, report, None);
        hooks.run(line, failure.code, input.as_bytes(), signals).map(exit::of_signal).ok_or(failure)
    }

    fn run(&self, line: &OsStr, code: u8, input: &[u8], signals: &Signals) -> Option<i32> {
        let mut hook = self.start(line, Some(code), input)?;
        let deadline = Instant::now() + HOOK_TIMEOUT;
        loop {
            // Reading signals consumes the hook's SIGCHLD, so it must come before `try_wait`.
            if let Some(number) = interrupting_signal(signals) {
                signal_hook_tree(&hook, number);
                return Some(number);
            }
            if !matches!(hook.try_wait(), Ok(None)) {
                return None;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                exit::print_error(&format!("the hook gets SIGKILL after {HOOK_TIMEOUT:?}"));
                signal_hook_tree(&hook, SIGKILL);
                return None;
            }
            signals.wait(None, Some(left));
        }
    }

    /// Spawns `/bin/sh -c line`. `input` must fit into a pipe's buffer, or writing it would block.
    fn start(&self, line: &OsStr, code: Option<u8>, input: &[u8]) -> Option<Child> {
        let mut command = Command::new("/bin/sh");
        let stdin = if input.is_empty() { Stdio::null() } else { Stdio::piped() };
        command.arg("-c").arg(line).stdin(stdin).env(crate::env::KEY, &self.args.key);
        if let Some(code) = code {
            command.env("REDISMUTEX_EXIT_CODE", code.to_string());
        }
        if self.is_without_lock.get() {
            for name in crate::env::OF_A_HELD_LOCK {
                command.env_remove(name);
            }
        }
        crate::server::withhold_password(&mut command);
        // The hook must not inherit this thread's blocked signals.
        let ours = SigSet::thread_get_mask();
        let _ = SigSet::empty().thread_set_mask();
        let hook = command.spawn();
        let _ = ours.map(|mask| mask.thread_set_mask());
        let mut hook = hook.inspect_err(|error| self.warn_not_started(code, error)).ok()?;
        // A write error is ignored, because the hook need not read its input.
        let _ = hook.stdin.take().map(|mut stdin| stdin.write_all(input));
        Some(hook)
    }

    fn warn_not_started(&self, code: Option<u8>, error: &io::Error) {
        let option = match code {
            None => "--on-start",
            Some(0) => "--on-success",
            Some(_) => "--on-failure",
        };
        let mut message = Failure::cannot_start(&format!("/bin/sh for {option}"), error).message;
        if error.kind() == io::ErrorKind::NotFound {
            message += ": install a shell there";
        }
        self.report.emit(&Event::Warning { message: &message });
    }
}

/// Signals a hook and its descendants. They are stopped meanwhile, so that none becomes an orphan:
/// it could not be told from a background process of the command.
fn signal_hook_tree(hook: &Child, number: i32) {
    let mut tree = ProcessTree::new([Handle::child(hook.id().cast_signed())], Orphans::Ignored);
    for signal in [SIGSTOP, number, SIGCONT] {
        tree.signal(&[signal]);
    }
    for refusal in tree.take_refusals().iter().filter(|refusal| refusal.signal == number) {
        exit::print_error(&refusal_sentence(refusal));
    }
}
