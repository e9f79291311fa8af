//! What the user wants to be run beside the command: at its start, and when it has ended well or
//! badly.

use super::guardian::OutputPipes;
use super::interrupt::interrupting_signal;
use super::output::OutputCapture;
use crate::args::RunArgs;
use crate::exit::{self, Failure};
use crate::process::{Process, ProcessSet};
use crate::signals::Signals;
use nix::libc::SIGKILL;
use nix::sys::signal::SigSet;
use std::cell::Cell;
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A hook that hangs must not keep a job from ending forever.
const HOOK_TIMEOUT: Duration = Duration::from_secs(60);

/// The hooks of one run. Without the lock none of them runs, unless the command is missing.
pub(super) struct Hooks<'a> {
    args: &'a RunArgs,
    has_begun: Cell<bool>,
    /// What the command has printed, where the user wants it to be told.
    captured: Option<OutputCapture>,
}

impl<'a> Hooks<'a> {
    /// Also returns where the command is to print, if not where we do.
    pub(super) fn new(args: &'a RunArgs) -> io::Result<(Self, Option<OutputPipes>)> {
        let (captured, output) = args.hook_output.then(OutputCapture::start).transpose()?.unzip();
        Ok((Self { args, has_begun: Cell::new(false), captured }, output))
    }

    /// Runs beside the command and holds nothing up.
    pub(super) fn at_start(&self) {
        self.has_begun.set(true);
        if let Some(line) = &self.args.on_start {
            self.start(line, None, &[]);
        }
    }

    /// Runs when the lock is given back. Its end is waited for, because a container ends with us:
    /// until then, or until a signal comes, which ends the hook, too, and is returned.
    pub(super) fn at_end(&self, code: u8, signals: &Signals) -> Option<i32> {
        // In any case: our end would cut off what the command has printed.
        let captured = self.captured.as_ref().map_or(Ok(Vec::new()), |it| it.end(signals));
        let captured = match captured {
            Ok(captured) => captured,
            Err(number) => return Some(number),
        };
        let line = if code == 0 { &self.args.on_success } else { &self.args.on_failure };
        let cannot_start = matches!(code, exit::NOT_EXECUTABLE | exit::NOT_FOUND);
        self.run(
            line.as_ref().filter(|_| self.has_begun.get() || cannot_start)?,
            code,
            &captured,
            signals,
        )
    }

    /// Runs `--on-failure` for a command that was not found. Returns `failure`, or the exit code
    /// for a signal that ended the hook.
    pub(super) fn not_found(
        args: &'a RunArgs,
        failure: Failure,
        caught: Option<&Rc<Signals>>,
    ) -> Result<u8, Failure> {
        let Some(line) = args.on_failure.as_ref().filter(|_| failure.code != exit::USAGE) else {
            return Err(failure);
        };
        let signals = match caught {
            Some(signals) => signals,
            None => &Rc::new(Signals::catch_all()?),
        };
        let input = if args.hook_output { format!("{}\n", failure.message) } else { String::new() };
        let hooks = Self { args, has_begun: Cell::new(false), captured: None };
        hooks.run(line, failure.code, input.as_bytes(), signals).map(exit::of_signal).ok_or(failure)
    }

    fn run(&self, line: &OsStr, code: u8, input: &[u8], signals: &Signals) -> Option<i32> {
        let mut hook = self.start(line, Some(code), input)?;
        let deadline = Instant::now() + HOOK_TIMEOUT;
        loop {
            // First: it also hears of the end of the hook.
            if let Some(number) = interrupting_signal(signals) {
                ProcessSet::of(Process::of(hook.id().cast_signed())).signal_all(number);
                return Some(number);
            }
            if !matches!(hook.try_wait(), Ok(None)) {
                return None;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                ProcessSet::of(Process::of(hook.id().cast_signed())).signal_all(SIGKILL);
                let message = format!("the hook was killed after {HOOK_TIMEOUT:?}");
                Failure::new(code, message).report();
                return None;
            }
            signals.wait(None, Some(left));
        }
    }

    /// `input` is short enough for a pipe.
    fn start(&self, line: &OsStr, code: Option<u8>, input: &[u8]) -> Option<Child> {
        let mut command = Command::new("/bin/sh");
        let stdin = if input.is_empty() { Stdio::null() } else { Stdio::piped() };
        command.arg("-c").arg(line).stdin(stdin).env(crate::env::KEY, &self.args.key);
        if let Some(code) = code {
            command.env("REDISMUTEX_EXIT_CODE", code.to_string());
        }
        crate::server::withhold_password(&mut command);
        // It is to hear signals, which we leave to one thread.
        let ours = SigSet::thread_get_mask();
        let _ = SigSet::empty().thread_set_mask();
        let mut hook = command.spawn().ok();
        let _ = ours.map(|mask| mask.thread_set_mask());
        // It need not read it.
        let stdin = hook.as_mut().and_then(|hook| hook.stdin.take());
        let _ = stdin.map(|mut stdin| stdin.write_all(input));
        hook
    }
}
