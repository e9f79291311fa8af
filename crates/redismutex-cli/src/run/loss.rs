//! Why a lock was lost.

use super::guardian::BootInstant;
use crate::args::{OnLost, RunArgs};
use crate::report::LossReason;
use crate::report::wait_status::held_by;
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// How long the server may take to say who has the lock now.
const HOLDER_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The lease ends a little before `--max-hold` does.
const MAX_HOLD_MARGIN: Duration = Duration::from_millis(100);
/// The command is told before the end of the lease, by this part of it and no more than that.
const MARGIN_DIVISOR: u32 = 20;
const LONGEST_MARGIN: Duration = Duration::from_secs(1);

/// How to react to a loss, and what is known about it.
pub(super) struct LossContext<'a> {
    pub(super) on_lost: OnLost,
    pub(super) kill_after: Duration,
    args: &'a RunArgs,
    mutex: &'a RedisMutex,
    held_since: Instant,
}

impl<'a> LossContext<'a> {
    pub(super) fn new(args: &'a RunArgs, mutex: &'a RedisMutex) -> Self {
        let (on_lost, kill_after) = (args.on_lost, args.kill_after);
        Self { on_lost, kill_after, args, mutex, held_since: Instant::now() }
    }

    /// How long before the end of the lease the command is told.
    pub(super) fn margin(&self) -> Duration {
        let longest = self.args.max_hold.unwrap_or(Duration::MAX).min(self.args.expiry);
        // The TERM of `hold` passes through two processes, the guardian and the holder.
        let hops = if crate::env::is_background_hold() { 2 } else { 1 };
        (longest / MARGIN_DIVISOR * hops).min(LONGEST_MARGIN)
    }

    /// How late we look at the lease only if we were stopped.
    pub(super) fn stall(&self) -> Duration {
        self.args.expiry / 2
    }

    pub(super) fn held_for(&self) -> Duration {
        self.held_since.elapsed()
    }

    /// Why it was lost, now that it is. `lease_end`: when it would have ended, as far as we looked.
    /// `stopped`: we did not look for a long time. `fault`: what the last renewal met.
    pub(super) fn reason(
        &self,
        lease_end: BootInstant,
        stopped: bool,
        fault: Option<String>,
    ) -> LossReason {
        let is_over = |most: &Duration| self.held_for() + self.margin() + MAX_HOLD_MARGIN >= *most;
        if let Some(most) = self.args.max_hold.filter(is_over) {
            return LossReason::MaxHold(most);
        }
        if stopped {
            return LossReason::Stopped;
        }
        if fault.is_some() {
            return LossReason::NotRenewed(fault);
        }
        let is_early = !lease_end.left().is_zero();
        match self.look() {
            Some(Ok(holder)) if is_early => LossReason::Taken(holder),
            Some(Err(why)) => LossReason::NotRenewed(Some(why)),
            // Again, or still not.
            Some(Ok(_)) | None => LossReason::NotRenewed(None),
        }
    }

    /// Who holds the lock now, or why the server does not tell.
    fn look(&self) -> Option<Result<Option<String>, String>> {
        let (mutex, key) = (self.mutex.clone(), self.args.key.as_bytes().to_vec());
        let (sender, answer) = channel();
        let look = move || {
            let seen = mutex.inspect(&key).map(|seen| held_by(&seen));
            let _ = sender.send(seen.map_err(|error: Error| error.to_string()));
        };
        std::thread::Builder::new().name("reason".into()).spawn(look).ok()?;
        answer.recv_timeout(HOLDER_QUERY_TIMEOUT).ok()
    }
}
