//! A pause as the commands that read locks see it, and the words for it.

use crate::text::span;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::{PauseStatus, shows_young_wait, young_wait};
use redismutex::{Error, Inspection};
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
    /// Whether the only cause is [`JUST_STARTED`].
    pub(crate) is_young: bool,
}

impl Pause {
    /// The pause after a restart or a failover.
    pub(crate) fn ordinary(left: Duration) -> Self {
        Self { left, is_young: false }
    }

    /// The pause that an inspection shows.
    pub(crate) fn shown_by(inspection: &Inspection) -> Option<Self> {
        Some(Self { left: inspection.settles?, is_young: shows_young_wait(inspection) })
    }

    /// The pause of `key`, given the one that an inspection has just `shown`.
    pub(crate) fn of(mutex: &RedisMutex, key: &[u8], shown: Option<Self>) -> Option<Self> {
        match young_wait(mutex, key) {
            Some(left) => Some(Self { left: shown.map_or(left, |it| it.left), is_young: true }),
            None => shown,
        }
    }

    /// The server's pause, without a lock to inspect.
    pub(crate) fn current(mutex: &RedisMutex) -> Option<Self> {
        // An error is ignored, because the ACL may forbid this key.
        let shown = mutex.inspect(PROBE_KEY).ok().and_then(|probe| Self::shown_by(&probe));
        Self::of(mutex, PROBE_KEY, shown)
    }

    /// The longest pause in a server's `status`, which may be that of a single slot.
    pub(crate) fn of_status(status: &PauseStatus) -> Self {
        Self {
            left: status.slots.values().copied().fold(status.left, Ord::max),
            is_young: status.is_young && status.slots.is_empty(),
        }
    }

    /// The pause to report for several shards. An ordinary one matters more than another's youth.
    pub(crate) fn worst(pauses: impl IntoIterator<Item = Self>) -> Option<Self> {
        pauses.into_iter().max_by_key(|pause| (!pause.is_young, pause.left))
    }

    /// The words for a message. `Display` is for standard output, which scripts may parse.
    pub(crate) fn sentence(&self) -> String {
        let paused = format!("new locks are paused for {}", span(self.left));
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
        write!(f, "paused for {} more: {cause}", span(self.left))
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
