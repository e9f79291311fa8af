//! Decides how early to terminate the command, and diagnoses why a lock was lost.

use super::cause::cause_of;
use super::guardian::{BootInstant, Deadline};
use crate::args::{OnLost, RunArgs};
use crate::report::LossReason;
use crate::report::holders::held_by;
use crate::text;
use nix::libc::SIGKILL;
use redismutex::blocking::{RedisMutex, interruptible};
use redismutex::{Error, Key, Lease, Loss};
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, Instant};

const HOLDER_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// A loss this close to `--max-hold` is blamed on that option, as the lease ends a little early.
const MAX_HOLD_MARGIN: Duration = Duration::from_millis(100);
/// [`LossContext::margin`] is the lease divided by this, but at most `LONGEST_MARGIN`.
const MARGIN_DIVISOR: u32 = 20;
const LONGEST_MARGIN: Duration = Duration::from_secs(1);
/// [`LossContext::grace`] is at most the lease divided by this.
const GRACE_DIVISOR: u32 = 6;
/// Twice as often as the libraries renew, so that the grace does not shorten the outage that a
/// command survives.
pub(super) const RENEWALS_PER_LEASE: u32 = 6;

/// The data needed to react to a lost lock and to explain the loss.
pub(super) struct LossContext<'a> {
    pub(super) args: &'a RunArgs,
    mutex: &'a RedisMutex,
    held_since: Instant,
    pub(super) lease: Lease,
}

impl<'a> LossContext<'a> {
    pub(super) fn new(args: &'a RunArgs, mutex: &'a RedisMutex, lease: Lease) -> Self {
        Self { args, mutex, held_since: Instant::now(), lease }
    }

    /// How long the lock is valid after each renewal: `--expiry`, but at most `longest_lease`.
    pub(super) fn renewal_validity(&self) -> Duration {
        self.args.expiry.min(self.mutex.reply_validity())
    }

    /// How long before the end of the lease the command gets its first signal.
    pub(super) fn lead_time(&self) -> Duration {
        self.grace() + self.margin()
    }

    /// What ends a command that outlives TERM. `None` if there is no TERM, or if `--kill-after`
    /// alone decides.
    pub(super) fn deadline(&self) -> Option<Deadline> {
        let is_default = self.args.on_lost() == OnLost::Term && self.args.kill_after.is_none();
        let signal = self.args.deadline_signal.or(is_default.then_some(SIGKILL))?;
        Some(Deadline { grace: self.grace(), signal })
    }

    /// The time from TERM to the deadline, in which the command can clean up under its lock.
    fn grace(&self) -> Duration {
        let longest = self.lease_length() / GRACE_DIVISOR;
        match self.args.on_lost() {
            OnLost::Term => self.args.kill_after.map_or(longest, |needed| needed.min(longest)),
            OnLost::Kill | OnLost::Warn => Duration::ZERO,
        }
    }

    /// The time from the deadline to the end of the lease, which allows for a busy machine.
    fn margin(&self) -> Duration {
        // For `hold` the margin is doubled, as a signal passes through the guardian and the holder.
        let hops = if crate::env::is_background_hold() { 2 } else { 1 };
        (self.lease_length() / MARGIN_DIVISOR * hops).min(LONGEST_MARGIN)
    }

    fn lease_length(&self) -> Duration {
        self.args.max_hold.unwrap_or(Duration::MAX).min(self.renewal_validity())
    }

    pub(super) fn held_for(&self) -> Duration {
        self.held_since.elapsed()
    }

    /// Diagnoses a loss. `key` is the key that was lost, if that is known, `lease_end` the last
    /// known end of the lease, `stopped` whether this process was stalled, and `fault` the error of
    /// the last renewal.
    pub(super) fn reason(
        &self,
        key: Option<&Key>,
        lease_end: BootInstant,
        stopped: bool,
        fault: Option<String>,
    ) -> LossReason {
        let is_at_max_hold = self.lease.max_hold_ends_within(self.lead_time() + MAX_HOLD_MARGIN);
        if is_at_max_hold && let Some(most) = self.args.max_hold {
            return LossReason::MaxHold(most);
        }
        if stopped {
            return LossReason::Stopped;
        }
        // The lease has no time left then, and its last fault may be from before a restart.
        let is_taken = self.lease.loss() == Some(Loss::TakenAway);
        if fault.is_some() && !is_taken {
            return LossReason::NotRenewed(fault);
        }
        let is_early = !lease_end.left().is_zero();
        let has_several = !self.args.also.is_empty();
        let key = key.map_or(self.args.key.as_bytes(), Key::as_bytes);
        let taken =
            |holder| LossReason::Taken { key: has_several.then(|| text::quoted(key)), holder };
        match self.query_holder(key) {
            Some(Ok(holder)) if is_taken || is_early => taken(holder),
            _ if is_taken => taken(None),
            Some(Err(why)) => LossReason::NotRenewed(Some(why)),
            // The lease expired unrenewed, whether or not the server answers now.
            Some(Ok(_)) | None => LossReason::NotRenewed(None),
        }
    }

    /// Queries the current holder's name. `None` on a timeout.
    fn query_holder(&self, key: &[u8]) -> Option<Result<Option<String>, String>> {
        let until = Instant::now() + HOLDER_QUERY_TIMEOUT;
        match interruptible(move || Instant::now() >= until, || self.mutex.inspect(key)) {
            Ok(inspection) => Some(Ok(held_by(&inspection))),
            Err(Error::Interrupted) => None,
            Err(error) => Some(Err(cause_of(&error, self.args))),
        }
    }
}
