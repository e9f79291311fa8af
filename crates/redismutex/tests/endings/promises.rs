//! The table: what the manual promises for each cell.

use crate::Ending::*;
use crate::cell::Cell;
use crate::support::Kind::{Async, Blocking};
use crate::ways::Way::*;

impl Cell {
    /// Nothing can cancel blocking work.
    pub(crate) fn exists(&self) -> bool {
        !matches!((self.kind, self.ending), (Blocking, CancelInWork))
    }

    /// The reason in the error, the lease and the log.
    pub(crate) fn loss(self) -> Option<&'static str> {
        match self.ending {
            ForcedBeforeRenewal | ForcedBeforeRelease => Some("TakenAway"),
            Outage | LongFreeze => Some("Expired"),
            Error | Panic | CancelInWork | CancelInRelease | ShortFreeze => None,
        }
    }

    /// How many losses the log and the metrics may report.
    pub(crate) fn losses(self) -> &'static [usize] {
        match (self.ending, self.kind, self.way) {
            // The first loss drops the guard, perhaps just before the other key's lease ends.
            (Outage, Async, SeveralKeys) => &[1, 2],
            (Outage | LongFreeze, _, SeveralKeys) => &[2],
            _ if self.loss().is_some() => &[1],
            _ => &[0],
        }
    }

    /// Whether `lost` and the cancellation token fire. They stay silent after a release.
    pub(crate) fn signals_loss(self) -> bool {
        self.loss().is_some() && self.ending != ForcedBeforeRelease
    }

    /// Whether the work is dropped before it finishes.
    pub(crate) fn drops_work(self) -> bool {
        let stops_at_loss = matches!(self.kind, Async) && self.way != Guard;
        self.ending == CancelInWork || self.signals_loss() && stops_at_loss
    }

    /// Whether a cancellation has to wait for the reply to the release.
    pub(crate) fn defers_cancellation(self) -> bool {
        matches!((self.kind, self.way), (Blocking, Once | Repeat | Lead | RetryingLead))
    }

    /// What the caller gets. For `repeat`, that is the result of the first run.
    pub(crate) fn result(self) -> &'static str {
        match (self.ending, self.kind, self.way) {
            (Error, _, RetryingLead) => "second value",
            (Error, ..) => "own error",
            (Panic, ..) => "own panic",
            (CancelInWork | CancelInRelease, Async, _) => "cancelled",
            (CancelInRelease, _, Guard | SeveralKeys | Flight | Repeat) => "interrupted",
            (CancelInRelease | ShortFreeze, ..) => "value",
            (_, _, Lead | RetryingLead) => "second value",
            _ => self.loss().unwrap(),
        }
    }

    /// How often the work begins: twice if `lead` or `repeat` goes on.
    pub(crate) fn runs(self) -> usize {
        match (self.way, self.result()) {
            (_, "own panic" | "cancelled" | "interrupted") => 1,
            (Repeat, _) | (_, "second value") => 2,
            _ => 1,
        }
    }

    /// The records that may stay on the server, each with an expiry.
    pub(crate) fn records(self) -> &'static [&'static str] {
        match (self.way, self.ending) {
            (Once | Repeat, _) => &["grant", "last"],
            (Flight, CancelInRelease | ShortFreeze) => &["grant", "result"],
            (Reader | Permit, Outage | LongFreeze) => &["grant", "shares", "labels"],
            _ => &["grant"],
        }
    }

    /// The exit codes that `once` may have recorded. `None` counts as a crash.
    pub(crate) fn exit_codes(self) -> &'static [Option<u8>] {
        match (self.ending, self.kind) {
            (Error, _) => &[Some(1)],
            (CancelInRelease, Async) => &[None, Some(0)],
            _ if self.ending == Panic || self.drops_work() => &[None],
            _ => &[Some(0)],
        }
    }
}
