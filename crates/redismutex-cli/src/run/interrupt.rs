//! Signal handling while no command is running: a signal interrupts the current wait.

use crate::signals::{DefaultAction, Signals, default_action, is_reload, suspend};
use nix::libc::SIGCHLD;
use rustix::process::{WaitOptions, wait};
use std::time::{Duration, Instant};

/// Returns the first pending signal that is fatal by default. A stop signal suspends this process.
/// With `--signal-command-only`, the signals for a reload are dropped.
pub(super) fn interrupting_signal(signals: &Signals) -> Option<i32> {
    let mut first = None;
    for number in signals.pending().into_iter().filter(|number| !is_reload(*number)) {
        match default_action(number) {
            DefaultAction::Ends => first = first.or(Some(number)),
            DefaultAction::Stops => suspend(),
            DefaultAction::None if number == SIGCHLD => reap(),
            DefaultAction::None => {}
        }
    }
    first
}

/// Reaps all exited children, since PID 1 of a container adopts every orphan. No exit status is
/// needed here: the guardian reports the command's.
pub(super) fn reap() {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}

/// Sleeps for `duration`, or returns the signal that interrupts the sleep.
pub(super) fn sleep(signals: &Signals, duration: Duration) -> Option<i32> {
    let until = Instant::now() + duration;
    loop {
        if let Some(number) = interrupting_signal(signals) {
            return Some(number);
        }
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return None;
        }
        signals.wait(None, Some(left));
    }
}
