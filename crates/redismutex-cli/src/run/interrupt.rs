//! Signals while there is no command yet, or no more: they end a wait.

use crate::signals::{DefaultAction, Signals, default_action, suspend};
use nix::libc::SIGCHLD;
use rustix::process::{WaitOptions, wait};
use std::time::{Duration, Instant};

/// The signal that ends a wait, if one has come. One that stops a program stops us here.
pub(super) fn interrupting_signal(signals: &Signals) -> Option<i32> {
    let mut interrupting_signal = None;
    for number in signals.pending() {
        match default_action(number) {
            DefaultAction::Ends => interrupting_signal = interrupting_signal.or(Some(number)),
            DefaultAction::Stops => suspend(),
            DefaultAction::None if number == SIGCHLD => reap(),
            DefaultAction::None => {}
        }
    }
    interrupting_signal
}

/// As the first process of a container, we get every child that lost its parents. Nobody else here
/// asks about children: how the command ended, the guardian tells.
pub(super) fn reap() {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}

/// Returns the signal that ended it.
pub(super) fn sleep(signals: &Signals, pause: Duration) -> Option<i32> {
    let until = Instant::now() + pause;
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
