//! The status line of a wait: the holder, how long the lock has been held, and the queue position.

use super::Reporter;
use super::holders::{HolderView, held_by, tokens};
use super::pause::{LockState, is_skipped};
use crate::args::ServerArgs;
use crate::text;
use redismutex::blocking::RedisMutex;
use redismutex::{Cause, Error, Inspection};
use std::collections::BTreeSet;
use std::time::Duration;

/// The status line appears only after this time.
pub(crate) const MESSAGE_AFTER: Duration = Duration::from_secs(1);
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a function that spawns a thread, which updates the status line until the wait is over.
/// The thread keeps slow output from delaying the wait.
pub(crate) fn updater(
    mutex: &RedisMutex,
    keys: BTreeSet<Vec<u8>>,
    token: Option<String>,
    report: &Reporter,
    is_standby: bool,
    server: &ServerArgs,
) -> impl FnOnce() + 'static {
    let mutex = mutex.clone();
    let report = report.clone();
    let server = server.clone();
    let update = move || {
        let skips_pause = is_skipped(&server);
        while let Some((key, mut lock)) = awaited(&mutex, &keys, token.as_deref()) {
            let name = text::quoted(key);
            // A pause that this client skips is not the reason for its wait.
            if skips_pause && let Ok(lock) = &mut lock {
                lock.pause = None;
            }
            let line = WaitStatus::of(&name, token.as_deref(), &lock);
            let line = mutex.wait_trouble(key).iter().fold(line, WaitStatus::with_cause);
            if !report.waiting(&line) {
                return;
            }
            // A standby waits for months, and its log needs a line only if the trouble changes.
            let trouble = || mutex.wait_trouble(key).map(|cause| cause.to_string());
            let known = trouble();
            let is_settled = is_standby && line.error_text.is_none();
            std::thread::sleep(UPDATE_INTERVAL);
            while is_settled && report.only_logs_the_wait() && trouble() == known {
                std::thread::sleep(UPDATE_INTERVAL);
            }
        }
    };
    // If the thread cannot start, the wait continues without a status line.
    || drop(std::thread::Builder::new().name("wait line".into()).spawn(update))
}

/// The key that the wait is for, and its state. Keys are acquired in sorted order, so this is the
/// first that `token` does not hold yet, or else the last.
fn awaited<'a>(
    mutex: &RedisMutex,
    keys: &'a BTreeSet<Vec<u8>>,
    token: Option<&str>,
) -> Option<(&'a Vec<u8>, Result<LockState, Error>)> {
    let keys = Vec::from_iter(keys);
    let (_, earlier) = keys.split_last()?;
    let key = keys[earlier
        .partition_point(|key| mutex.inspect(key).as_ref().is_ok_and(|it| is_ours(it, token)))];
    Some((key, LockState::read(mutex, key)))
}

fn is_ours(inspection: &Inspection, token: Option<&str>) -> bool {
    token.is_some_and(|token| tokens(inspection).any(|it| it.ends_with(token)))
}

/// One update about a wait for a lock: the parts of the status line and of the `waiting` event.
#[derive(Default)]
pub(crate) struct WaitStatus {
    /// The key, in quotes.
    pub(super) key: String,
    /// The queue position as text, such as `, next in line`.
    turn: String,
    /// The holder, or the reason for the delay.
    state: String,
    /// The time held as text, such as ` for 12s`.
    held_for: String,
    /// The status without its durations. A log gets a new line only when this changes.
    pub(crate) without_times: String,
    pub(crate) holder: Option<String>,
    pub(crate) place: Option<usize>,
    pub(crate) waiting: u64,
    /// Why a free lock is not granted, or why the lock could not be inspected.
    pub(crate) error_text: Option<String>,
    pub(super) server: ServerHealth,
}

/// The server's state, as far as a `WaitStatus` shows it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ServerHealth {
    /// It has named another holder, and the wait has no fault.
    Available,
    /// The status shows a fault that is no pause.
    Unavailable,
    #[default]
    Unknown,
}

impl WaitStatus {
    pub(crate) fn of(name: &str, token: Option<&str>, lock: &Result<LockState, Error>) -> Self {
        let LockState { inspection, pause } = match lock {
            Ok(lock) => lock,
            Err(error) => return Self::unknown(name, error),
        };
        // The owner token of a share is `token` behind a prefix.
        let place = token
            .and_then(|token| inspection.waiters.iter().position(|it| it.value.ends_with(token)));
        let place = place.map(|ahead| ahead + 1);
        let holder = inspection.holder.as_ref();
        let held = holder.and_then(|it| HolderView::of(it, inspection.server_time).age);
        // The server lists only the front of a long queue, so an unlisted waiter is further back.
        let behind = token.map(|_| inspection.waiters.len());
        let turn = turn(place, behind, inspection.waiting);
        // A grant that does not count yet is no reason for the wait: the fault behind it is.
        let other = if is_ours(inspection, token) { None } else { held_by(inspection) };
        let mut line = Self::held(name, turn, other, held);
        if let (None, Some(pause)) = (holder, pause) {
            line.state = pause.sentence();
            line.without_times = if pause.is_young { "young" } else { "paused" }.to_owned();
            line.error_text = Some(line.state.clone());
        }
        if line.holder.is_some() {
            line.server = ServerHealth::Available;
        }
        Self { place, waiting: inspection.waiting, ..line }
    }

    /// Shows `why` as the reason for the wait, unless a holder or another reason is known.
    fn with(self, why: String, without_times: String) -> Self {
        if self.has_reason() {
            return self;
        }
        Self { state: text::escaped(&why), without_times, error_text: Some(why), ..self }
    }

    fn has_reason(&self) -> bool {
        self.holder.is_some() || self.error_text.is_some()
    }

    /// A server that cannot be reached fails in changing words, which are one outage in the log.
    fn with_cause(self, cause: &Cause) -> Self {
        let without_times = cause.code().map_or("unreachable".to_owned(), |_| cause.to_string());
        let shows_outage = !self.has_reason() && !cause.fault().is_pause();
        let server = match shows_outage || self.server == ServerHealth::Unavailable {
            true => ServerHealth::Unavailable,
            false => ServerHealth::Unknown,
        };
        Self { server, ..self.with(cause.to_string(), without_times) }
    }

    /// The status when the lock could not be inspected.
    pub(crate) fn unknown(name: &str, error: &Error) -> Self {
        let status = Self { key: name.to_owned(), ..Self::default() };
        if let Error::Unavailable { cause, .. } = error {
            return status.with_cause(cause);
        }
        let why = format!("the holder is unknown: {error}");
        status.with(why.clone(), why)
    }

    fn held(name: &str, turn: String, holder: Option<String>, held: Option<Duration>) -> Self {
        let held = if holder.is_some() { held } else { None };
        let held_for = held.map(|age| format!(" for {}", text::span(age))).unwrap_or_default();
        let state = match &holder {
            Some(who) => format!("held by {who}"),
            None => "free just now".to_owned(),
        };
        let without_times = format!("{holder:?}");
        Self {
            key: name.to_owned(),
            turn,
            state,
            held_for,
            without_times,
            holder,
            ..Self::default()
        }
    }

    /// The status line in docs/images.
    #[cfg(feature = "pictures")]
    pub(crate) fn example() -> Self {
        let holder = Some("ci-runner-4:5127 deploy.sh".to_owned());
        let held = Some(Duration::from_secs(102));
        Self::held(&text::quoted(b"deploy/production"), turn(Some(2), None, 3), holder, held)
    }

    /// Fits the line into `columns`. The key and the holder are truncated, as the position and the
    /// time held matter most.
    pub(crate) fn text(&self, columns: usize) -> String {
        let Self { key, turn, state, held_for, .. } = self;
        let start = |name: &str| format!("waiting for lock {name}{turn}: {state}");
        let room = columns.saturating_sub(held_for.len());
        let over = text::columns(&start(key)).saturating_sub(room);
        let name = text::fit(key, text::columns(key).saturating_sub(over).max(SHORTEST_NAME));
        let keeps_turn = text::columns(&start(&name)) - text::columns(state) <= room;
        match keeps_turn {
            true => text::fit_start(&start(&name), room) + held_for,
            false => text::fit_start(&start(&name), columns),
        }
    }
}

/// A key is not truncated below this length, so that it stays recognisable.
const SHORTEST_NAME: usize = 16;

fn turn(place: Option<usize>, behind: Option<usize>, waiting: u64) -> String {
    match (place, behind, waiting) {
        (Some(1), _, 0 | 1) => ", next in line".to_owned(),
        (Some(place), _, of) => format!(", {} of {of} in line", text::ordinal(place)),
        (None, _, 0) => String::new(),
        (None, Some(first), of) if of > first as u64 => {
            format!(", behind the first {first} of {of} in line")
        }
        (None, _, of) => format!(", {of} in line"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str, turn: &str, state: &str) -> WaitStatus {
        WaitStatus {
            key: name.into(),
            turn: turn.into(),
            state: state.into(),
            ..Default::default()
        }
    }

    #[test]
    fn place_in_line_stays_when_the_terminal_is_narrow() {
        let key = "customers/4711/orders/2026/invoices/monthly-report";
        let turn = turn(Some(3), Some(12), 12);
        let line = line(key, &turn, "held by build-server-17.internal:31337 deploy.sh for 3m 05s");
        for columns in [60, 80, 100] {
            let text = line.text(columns);
            assert!(
                text.chars().count() <= columns && text.contains(", 3rd of 12 in line"),
                "{text}"
            );
        }
        assert!(line.text(80).contains(": held by") && line.text(usize::MAX).ends_with("3m 05s"));
    }

    #[test]
    fn place_past_those_that_the_server_names_is_told() {
        assert_eq!(turn(None, Some(100), 250), ", behind the first 100 of 250 in line");
        assert_eq!(turn(None, None, 250), ", 250 in line");
    }
}
