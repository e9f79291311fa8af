//! One run in each period: the schedule, and the record of the last run.

use crate::LONGEST;
use crate::protocol::lua::LuaFile;
use crate::protocol::value::{nonsense, split_record, text};
use crate::protocol::{Fault, LockKind, Value, Verdict};
use std::sync::Arc;
use std::time::Duration;

/// The record of the last run is kept for two periods plus this long.
const EXTRA_RETENTION: Duration = Duration::from_hours(24);
/// A call counts for the next period within this fraction of a period, so that frequent callers
/// seldom wait, and within `EARLIEST_CALL`.
const EARLY_DIVISOR: u32 = 100;
const EARLIEST_CALL: Duration = Duration::from_secs(1);

pub(crate) const KIND: LockKind =
    LockKind { works_without_scripts: false, works_in_moving_slot: false };

pub(crate) static BEGIN: LuaFile = LuaFile::new(include_str!("once_begin.lua"));
pub(crate) static END: LuaFile = LuaFile::new(include_str!("once_end.lua"));

/// Only [`Turn::Run`] counts as done, because the script writes nothing for any other reply.
pub(crate) fn begin_verdict(reply: &Value) -> Verdict {
    let turn = reply.list().and_then(|values| values.first()?.bytes());
    if turn == Some(b"run") { Verdict::Done } else { Verdict::Data }
}

/// The period in which a run is due, in milliseconds since 1970 by the server's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DuePeriod {
    /// The start of the period.
    pub since_ms: u64,
    /// The start of the next period.
    pub next_ms: u64,
}

impl DuePeriod {
    /// The period that contains `now_ms`, for one run every `period`.
    pub fn every(period: Duration, now_ms: u64) -> Self {
        let period = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1);
        let since_ms = now_ms - now_ms % period;
        Self { since_ms, next_ms: since_ms.saturating_add(period) }
    }

    /// The rest of the period at `now_ms`, if a call is so close to its end that it is meant for
    /// the next one: its timer has fired early, or its clock runs ahead of the server's.
    pub fn rest_if_early(&self, now_ms: u64) -> Option<Duration> {
        let period = Duration::from_millis(self.next_ms.saturating_sub(self.since_ms));
        let rest = Duration::from_millis(self.next_ms.saturating_sub(now_ms));
        (rest <= (period / EARLY_DIVISOR).min(EARLIEST_CALL)).then_some(rest)
    }

    /// How long the server keeps the record of the run. The period is capped at `LONGEST`, because
    /// the last period of a finite schedule never ends.
    pub(crate) fn retention(&self) -> Duration {
        let period = Duration::from_millis(self.next_ms.saturating_sub(self.since_ms));
        period.min(LONGEST) * 2 + EXTRA_RETENTION
    }
}

/// What the server has recorded at the start of a run. The run's end writes it again if a failover
/// or a restart has lost it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BegunRun {
    /// The period of the run.
    pub due: DuePeriod,
    /// When the run began, in milliseconds since 1970 by the server's clock.
    pub started_ms: u64,
    /// The number of this attempt.
    pub tries: u32,
    /// The label of the host.
    pub label: Arc<str>,
    /// See [`Once::lasting`](crate::machine::Once::lasting).
    pub is_lasting: bool,
}

/// The record of the last run. Times are in milliseconds since 1970 by the server's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastRun {
    /// The start of the run's period.
    pub due_ms: u64,
    /// When the run began.
    pub started_ms: u64,
    /// When the run ended, and its exit code; `None` if no end was recorded.
    pub ended: Option<(u64, u8)>,
    /// The number of attempts in this period.
    pub tries: u32,
    /// The owner token of the run.
    pub token: String,
    /// The label of the host.
    pub label: String,
}

impl LastRun {
    /// Parses `<due ms> <started ms> <finished ms> <tries> <exit code> <length of token>
    /// <token><label>`. `None` if it is malformed, or the run was withdrawn before it started.
    pub fn parse(value: &Value) -> Option<Self> {
        let ([due_ms, started_ms, finished_ms, tries, code], token, label) =
            split_record(value.bytes()?)?;
        (tries > 0).then_some(())?;
        Some(Self {
            due_ms,
            started_ms,
            ended: (finished_ms > 0).then_some((finished_ms, u8::try_from(code).ok()?)),
            tries: u32::try_from(tries).ok()?,
            token: text(token)?.to_owned(),
            label: String::from_utf8_lossy(label).into_owned(),
        })
    }
}

/// The server's decision on a request to begin a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The run has begun, and is ours.
    Run,
    /// The run of this period has already been done or started.
    Done,
    /// The run is due, but the lock is not ours.
    Wait,
    /// The server's clock is in another period.
    Other,
}

/// The reply of `once_begin.lua`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BeginReply {
    /// The server's decision.
    pub turn: Turn,
    /// The server's time.
    pub now_ms: u64,
    /// The record of the latest run, which is the caller's own if `turn` is [`Turn::Run`].
    pub last: Option<LastRun>,
    /// Whether the last run is in progress: it has not ended, and its host holds the lock.
    pub is_running: bool,
    /// When a failed run may be tried again, if that is all that [`Turn::Done`] waits for.
    pub retry_at_ms: Option<u64>,
}

impl BeginReply {
    /// Parses the reply.
    ///
    /// # Errors
    /// A reply that is not one of that script.
    pub fn parse(value: &Value) -> Result<Self, Fault> {
        Self::read(value).ok_or_else(|| nonsense("once_begin", value))
    }

    fn read(value: &Value) -> Option<Self> {
        let [turn, now, last, is_running, rest @ ..] = value.list()? else { return None };
        let turn = match turn.bytes()? {
            b"run" => Turn::Run,
            b"done" => Turn::Done,
            b"wait" => Turn::Wait,
            b"other" => Turn::Other,
            _ => return None,
        };
        let last = LastRun::parse(last);
        let is_running = is_running.int()? == 1;
        Some(Self {
            turn,
            now_ms: now.count()?,
            last,
            is_running,
            retry_at_ms: rest.first().and_then(Value::count),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_periods_begin_at_multiples_of_their_length() {
        let due = DuePeriod::every(Duration::from_millis(500), 1_790_000_000_777);
        assert_eq!(due, DuePeriod { since_ms: 1_790_000_000_500, next_ms: 1_790_000_001_000 });
        assert_eq!(DuePeriod::every(Duration::from_millis(500), due.next_ms).since_ms, due.next_ms);
    }

    #[test]
    fn last_run_reads_back_with_any_label() {
        let record = |text: &str| LastRun::parse(&Value::Bytes(text.as_bytes().to_vec()));
        let run = record("1000 1002 1500 2 3 2 abweb-1:7 a b").unwrap();
        assert_eq!((run.due_ms, run.started_ms, run.ended), (1000, 1002, Some((1500, 3))));
        assert_eq!((run.tries, &*run.token, &*run.label), (2, "ab", "web-1:7 a b"));
        assert_eq!(record("1000 1002 0 1 0 2 ab").unwrap().ended, None);
        for garbled in
            ["", "1000 1002 0 0 0 0 web-1:7", "1000", "1000 1002 0 1 0 9 ab", "a 1002 0 1 0 2 ab"]
        {
            assert_eq!(record(garbled), None, "{garbled}");
        }
    }
}
