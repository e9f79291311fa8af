//! What the user wants to be run beside the command: at its start, and when it has ended well or
//! badly.

use super::guardian::Output;
use super::guardian::family::{Family, Member};
use super::line::ending;
use super::output::Printed;
use crate::args::RunArgs;
use crate::exit::Failure;
use crate::signals::Signals;
use nix::libc::SIGKILL;
use nix::sys::signal::SigSet;
use std::cell::Cell;
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A hook that hangs must not keep a job from ending forever.
const HOOK_TIMEOUT: Duration = Duration::from_secs(60);

/// The hooks of one run. Where the command did not begin, none of them runs.
pub(super) struct Hooks<'a> {
    args: &'a RunArgs,
    has_begun: Cell<bool>,
    /// What the command has printed, where the user wants it to be told.
    printed: Option<Printed>,
}

impl<'a> Hooks<'a> {
    /// Also returns where the command is to print, if not where we do.
    pub(super) fn new(args: &'a RunArgs) -> io::Result<(Self, Option<Output>)> {
        let (printed, output) = args.hook_output.then(Printed::start).transpose()?.unzip();
        Ok((Self { args, has_begun: Cell::new(false), printed }, output))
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
        let printed = self.printed.as_ref().map_or(Ok(Vec::new()), |it| it.end(signals));
        let printed = match printed {
            Ok(printed) => printed,
            Err(number) => return Some(number),
        };
        let line = if code == 0 { &self.args.on_success } else { &self.args.on_failure };
        let line = line.as_ref().filter(|_| self.has_begun.get())?;
        let mut hook = self.start(line, Some(code), &printed)?;
        let give_up_at = Instant::now() + HOOK_TIMEOUT;
        loop {
            // First: it also hears of the end of the hook.
            if let Some(number) = ending(signals) {
                Family::of(Member::of(hook.id().cast_signed())).signal_all(number);
                return Some(number);
            }
            if !matches!(hook.try_wait(), Ok(None)) {
                return None;
            }
            let left = give_up_at.saturating_duration_since(Instant::now());
            if left.is_zero() {
                Family::of(Member::of(hook.id().cast_signed())).signal_all(SIGKILL);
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
        command.arg("-c").arg(line).stdin(stdin).env("REDISMUTEX_KEY", &self.args.key);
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
