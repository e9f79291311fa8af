//! A pause as the commands that read locks see it, and the words for it.

use crate::text::span;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::{PauseStatus, shows_young_wait, young_wait};
use redismutex::{Error, Inspection};
use redismutex_core::DEFAULT_EXPIRY;
use std::fmt;
use std::time::Duration;

/// A key that is never locked. Inspecting it shows whether the server is in a failover pause.
pub(crate) const PROBE_KEY: &[u8] = b"redismutex:unused";

/// The cause of the wait at a young server.
pub(crate) const JUST_STARTED: &str =
    "the server has just started, and a restart may have lost locks that are still in use";

/// How to shorten that wait, unless the URL has `after_restart=always_pause`.
pub(crate) const SHORTER_WAIT: &str = "only for development and tests, \
    REDISMUTEX_AFTER_RESTART=local limits this wait to 3s";

/// Whom a pause concerns, if the URL skips it.
pub(crate) const SKIPPED: &str =
    "this URL skips the pause with after_failover=grant_at_once, so its clients get free locks";

/// A time in which free locks are not granted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pause {
    pub(crate) left: Duration,
    /// The time until the first keys open. Less than `left` only in the pause of a whole server.
    pub(crate) first_keys_left: Duration,
    /// Whether the only cause is [`JUST_STARTED`].
    pub(crate) is_young: bool,
}

impl Pause {
    /// The pause after a restart or a failover.
    pub(crate) fn ordinary(left: Duration) -> Self {
        Self::for_all_keys(left, false)
    }

    fn for_all_keys(left: Duration, is_young: bool) -> Self {
        Self { left, first_keys_left: left, is_young }
    }

    /// The pause that an inspection shows for its key.
    pub(crate) fn shown_by(inspection: &Inspection) -> Option<Self> {
        Some(Self::for_all_keys(inspection.settles?, shows_young_wait(inspection)))
    }

    /// The pause of `key`, given the one that an inspection has just `shown`.
    pub(crate) fn of(mutex: &RedisMutex, key: &[u8], shown: Option<Self>) -> Option<Self> {
        match young_wait(mutex, key) {
            Some(left) => Some(Self::for_all_keys(shown.map_or(left, |it| it.left), true)),
            None => shown,
        }
    }

    /// The pause of a key without long leases, if there is no lock to inspect.
    pub(crate) fn current(mutex: &RedisMutex) -> Option<Self> {
        // An error is ignored, because the ACL may forbid this key.
        let shown = mutex.inspect(PROBE_KEY).ok().and_then(|probe| Self::shown_by(&probe));
        Self::of(mutex, PROBE_KEY, shown)
    }

    /// The longest pause in a server's `status`, which may be that of a single slot.
    pub(crate) fn of_status(status: &PauseStatus) -> Self {
        let Some(of_slot) = status.slots.values().max() else {
            let first_keys_left = status.first_keys_left.min(status.left);
            return Self { left: status.left, first_keys_left, is_young: status.is_young };
        };
        Self::ordinary(status.left.max(*of_slot))
    }

    /// Whether some keys open before the whole pause is over.
    pub(crate) fn opens_keys_early(&self) -> bool {
        self.first_keys_left < self.left
    }

    /// Whether some keys have opened already.
    pub(crate) fn has_open_keys(&self) -> bool {
        self.opens_keys_early() && self.first_keys_left.is_zero()
    }

    /// Says when the first keys open, if that is before the end.
    pub(crate) fn first_keys(&self) -> Option<String> {
        let keys = format!("keys with leases of at most {}s", DEFAULT_EXPIRY.as_secs());
        self.opens_keys_early().then(|| match self.has_open_keys() {
            true => format!("{keys} are open"),
            false => format!("{keys} open in {}", span(self.first_keys_left)),
        })
    }

    /// Both ends come before the cause, which a narrow screen cuts off.
    fn ends(&self, suffix: &str) -> String {
        let left = span(self.left);
        match self.first_keys() {
            Some(first_keys) => format!("up to {left}{suffix} ({first_keys})"),
            None => format!("{left}{suffix}"),
        }
    }

    /// The pause to report for several shards. An ordinary one matters more than another's youth.
    pub(crate) fn worst(pauses: impl IntoIterator<Item = Self>) -> Option<Self> {
        pauses.into_iter().max_by_key(|pause| (!pause.is_young, pause.left))
    }

    /// The words for a message. `Display` is for standard output, which scripts may parse.
    pub(crate) fn sentence(&self) -> String {
        let paused = format!("new locks are paused for {}", self.ends(""));
        match self.is_young {
            true => format!("{paused}: {JUST_STARTED}"),
            false => format!("{paused}, in case Redis lost locks that are still in use"),
        }
    }
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self.is_young {
            true => JUST_STARTED,
            false => "the server may have forgotten who holds its locks",
        };
        write!(f, "paused for {}: {cause}", self.ends(" more"))
    }
}

/// One lock, and the pause during which it may have a holder even if it looks free.
pub(crate) struct LockState {
    pub(crate) inspection: Inspection,
    pub(crate) pause: Option<Pause>,
}

impl LockState {
    pub(crate) fn read(mutex: &RedisMutex, key: &[u8]) -> Result<Self, Error> {
        let inspection = mutex.inspect(key)?;
        Ok(Self { pause: Pause::of(mutex, key, Pause::shown_by(&inspection)), inspection })
    }

    pub(crate) fn is_free(&self) -> bool {
        self.inspection.holder.is_none() && self.pause.is_none()
    }
}
