//! Stands in for the default action of the termination signals, which PID 1 of a container lacks.
//! The kernel would drop the SIGTERM of `docker stop`, and a job could still start afterwards.

use super::{TERMINATION_SIGNALS, was_ignored};
use crate::exit::SIGNALLED;
use signal_hook::flag::register_conditional_shutdown;
use std::sync::atomic::{AtomicBool, Ordering};

/// For each of [`TERMINATION_SIGNALS`], whether it still makes PID 1 exit at once.
static IS_ARMED: [AtomicBool; TERMINATION_SIGNALS.len()] =
    [const { AtomicBool::new(true) }; TERMINATION_SIGNALS.len()];

/// Makes PID 1 exit with 128 + N on each termination signal N that it was not told to ignore.
pub(crate) fn arm() {
    if std::process::id() != 1 {
        return;
    }
    for (number, is_armed) in TERMINATION_SIGNALS.into_iter().zip(&IS_ARMED) {
        if !was_ignored(number) {
            // This fails only for a signal that cannot be caught.
            let _ = register_conditional_shutdown(number, i32::from(SIGNALLED) + number, is_armed);
        }
    }
}

/// Leaves `signals` to another handler. Install that one first, or a signal in between is lost.
pub(crate) fn disarm(signals: &[i32]) {
    for (number, is_armed) in TERMINATION_SIGNALS.iter().zip(&IS_ARMED) {
        if signals.contains(number) {
            is_armed.store(false, Ordering::SeqCst);
        }
    }
}
