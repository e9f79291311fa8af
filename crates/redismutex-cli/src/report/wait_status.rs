//! The status line of a wait: the holder, how long the lock has been held, and the queue position.

use super::holders::{HolderView, held_by, tokens};
use super::pause::LockState;
use super::{Reporter, trouble};
use crate::text;
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Inspection};
use redismutex_core::protocol::Fault;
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
    skips_pause: bool,
) -> impl FnOnce() + use<> {
    let mutex = mutex.clone();
    let report = report.clone();
    let update = move || {
        while let Some((key, mut lock)) = awaited(&mutex, &keys, token.as_deref()) {
            let name = text::quoted(key);
            // A pause that this client skips is not the reason for its wait.
            if skips_pause && let Ok(lock) = &mut lock {
                lock.pause = None;
            }
            let line = WaitStatus::of(&name, token.as_deref(), &lock);
            let line = trouble::current().iter().fold(line, WaitStatus::with_fault);
            if !report.waiting(&line) {
                return;
            }
            // A standby waits for months, and its log needs a line only if the trouble changes.
            let trouble = || trouble::current().map(|fault| fault.facts().to_owned());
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
    /// The `state` as text, which may have durations.
    state_text: String,
    /// The time held as text, such as ` for 12s`.
    held_for: String,
    pub(super) state: WaitState,
    pub(crate) holder: Option<String>,
    pub(crate) place: Option<usize>,
    pub(crate) waiting: u64,
    /// Why a free lock is not granted, or why the lock could not be inspected.
    pub(crate) error_text: Option<String>,
    pub(super) server: ServerHealth,
    /// Whether a warning gives the reason for the wait, so that a log needs no status line.
    pub(crate) is_explained: bool,
}

/// The reason for a wait. A log gets a new line when this changes, so it has no durations.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) enum WaitState {
    /// No other client holds the lock, and no fault is known.
    #[default]
    Free,
    /// Another client holds the lock.
    Held { holder: String },
    /// New locks are paused, because the server has only just started.
    ServerYoung,
    /// New locks are paused after a failover or a restart.
    Paused,
    /// The lock is granted, but the replicas have yet to confirm the length of its lease.
    UnsettledRaise,
    /// The server gives no answer. The words of such faults change, but they are one outage.
    Unreachable,
    /// The wait has a fault with an error code. `cause` lacks the hint, which may have a time left.
    Refused { cause: String },
    /// The lock could not be inspected, for another reason than an unavailable server.
    HolderUnknown { error: String },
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
            line.state = if pause.is_young { WaitState::ServerYoung } else { WaitState::Paused };
            line.state_text = pause.sentence();
            line.error_text = Some(line.state_text.clone());
        }
        if line.holder.is_some() {
            line.server = ServerHealth::Available;
        }
        Self { place, waiting: inspection.waiting, ..line }
    }

    /// Shows `why` as the reason for the wait, unless a holder or another reason is known.
    fn with(self, state: WaitState, why: String) -> Self {
        if self.has_reason() {
            return self;
        }
        Self { state, state_text: text::escaped(&why), error_text: Some(why), ..self }
    }

    fn has_reason(&self) -> bool {
        self.holder.is_some() || self.error_text.is_some()
    }

    /// Adds the fault that the wait or the inspection has met.
    fn with_fault(self, fault: &Fault) -> Self {
        let state = match fault.code.is_empty() {
            _ if fault.is_unsettled_raise() => WaitState::UnsettledRaise,
            false => WaitState::Refused { cause: fault.facts().to_owned() },
            true => WaitState::Unreachable,
        };
        let shows_outage = !self.has_reason() && !fault.is_pause();
        let server = match shows_outage || self.server == ServerHealth::Unavailable {
            true => ServerHealth::Unavailable,
            false => ServerHealth::Unknown,
        };
        let is_explained = self.holder.is_none() && fault.is_young_wait();
        Self { server, is_explained, ..self.with(state, fault.to_string()) }
    }

    /// The status when the lock could not be inspected.
    pub(crate) fn unknown(name: &str, error: &Error) -> Self {
        let status = Self { key: name.to_owned(), ..Self::default() };
        if let Error::Unavailable { cause, .. } = error {
            return status.with_fault(cause.fault());
        }
        let state = WaitState::HolderUnknown { error: error.to_string() };
        status.with(state, format!("the holder is unknown: {error}"))
    }

    fn held(name: &str, turn: String, holder: Option<String>, held: Option<Duration>) -> Self {
        let held = if holder.is_some() { held } else { None };
        let held_for = held.map(|age| format!(" for {}", text::span(age))).unwrap_or_default();
        let (state, state_text) = match &holder {
            Some(who) => (WaitState::Held { holder: who.clone() }, format!("held by {who}")),
            None => (WaitState::Free, "free just now".to_owned()),
        };
        Self { key: name.to_owned(), turn, state, state_text, held_for, holder, ..Self::default() }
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
        let Self { key, turn, state_text, held_for, .. } = self;
        let start = |name: &str| format!("waiting for lock {name}{turn}: {state_text}");
        let room = columns.saturating_sub(held_for.len());
        let over = text::columns(&start(key)).saturating_sub(room);
        let name = text::fit(key, text::columns(key).saturating_sub(over).max(SHORTEST_NAME));
        let keeps_turn = text::columns(&start(&name)) - text::columns(state_text) <= room;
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
            state_text: state.into(),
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
