//! The rows for a pause that runs, or is about to begin.

use super::table::Check;
use crate::report::pause::{Pause, SHORTER_WAIT, SKIPPED};
use crate::tools::doctor::advice;
use crate::tools::doctor::finding::{Blocker, Finding, Kind, PAUSE};
use crate::tools::doctor::host::{Evidence, Host};
use crate::tools::pause::waits_for_replicas;
use crate::tools::survey::readiness::{Obstacle, Readiness, readiness};
use redismutex::unstable::pause::PauseStatus;
use redismutex_core::AfterFailover;
use redismutex_core::protocol::failover::PauseCause;
use std::time::Duration;

pub(super) static CHECKS: &[Check] =
    &[Check::whole(PAUSE, pause), Check::one(PAUSE, |host| !host.skips_pause(), eviction)];

enum State {
    /// No client has recorded this pause, because `acknowledged_by` is new.
    Unrecorded(Duration),
    /// The server has just started.
    Young(Pause),
    /// The server grants no lock to any client. The text says for how long.
    Recorded(String),
}

pub(crate) fn allows_test_lock(evidence: Evidence<'_>) -> bool {
    !matches!(state(evidence), Some(State::Recorded(_)))
}

fn state(evidence: Evidence<'_>) -> Option<State> {
    let (waiting, running): (Vec<_>, Vec<_>) =
        pauses(evidence).into_iter().partition(|it| it.waits_for_replicas);
    let worst = Pause::worst(running.into_iter().map(Pause::of_status));
    Some(match worst.or(evidence.inspected_pause) {
        None => State::Unrecorded(waiting.first()?.left),
        Some(pause) if pause.is_young => State::Young(pause),
        // A pause that waits for replicas counts only if a client has recorded it.
        Some(pause) if worst.is_none() && !waiting.is_empty() => {
            State::Recorded(waits_for_replicas(pause.left))
        }
        Some(pause) => State::Recorded(pause.sentence()),
    })
}

/// The pauses that run or are about to begin. Of a quorum, the one that a majority waits for.
fn pauses(evidence: Evidence<'_>) -> Vec<&PauseStatus> {
    let statuses = evidence.primaries().filter_map(Host::pause).filter(|it| it.pauses());
    match readiness(evidence.survey) {
        _ if !evidence.is_quorum() => statuses.collect(),
        Readiness::No(Obstacle { pause: Some(awaited), .. }) => {
            statuses.filter(|it| Pause::of_status(it).left == awaited.left).collect()
        }
        _ => Vec::new(),
    }
}

fn pause(evidence: Evidence<'_>) -> Option<Finding> {
    const NO_TEST_LOCK: &str =
        "no test lock was tried, so its rows are missing: run doctor again after the pause";
    let mut primaries = evidence.primaries();
    let has_open_keys = |status| Pause::of_status(status).has_open_keys();
    let kind = Kind::Blocks(if primaries.clone().all(Host::skips_pause) {
        Blocker::SkippablePause
    } else if pauses(evidence).into_iter().any(has_open_keys) {
        Blocker::KeyPause
    } else if !evidence.is_quorum() && primaries.clone().all(Host::is_cluster) {
        Blocker::ShardPause
    } else {
        Blocker::Pause
    });
    let cure = primaries.clone().all(can_end).then(advice::wait);
    let skips = |it: Host<'_>| it.settings().after_failover == Some(AfterFailover::GrantAtOnce);
    let (text, hint, note) = match state(evidence)? {
        State::Unrecorded(left) => (
            waits_for_replicas(left),
            "let it pass before your clients start: `redismutex pause --prove` begins it now, for \
             all clients of this database",
            None,
        ),
        // The record of `pause --end` would hide a later move of the address to this server.
        State::Young(pause) => {
            let note = match primaries.any(|it| it.settings().always_pauses()) {
                true => "the URL has after_restart=always_pause",
                false => SHORTER_WAIT,
            };
            (pause.sentence(), "wait, also after a first start", Some(note))
        }
        State::Recorded(text) if primaries.any(skips) => {
            return Some(
                Finding::new(kind, format!("{text}; {SKIPPED}")).with_notes([NO_TEST_LOCK]),
            );
        }
        State::Recorded(text) => (
            text,
            "see `redismutex pause`, and wait; `redismutex pause --end` is safe only if every \
             earlier holder has stopped, and not on a spare server that will replace another",
            Some(NO_TEST_LOCK),
        ),
    };
    Some(Finding::new(kind, text).with_hint(hint).with_cures(cure).with_notes(note))
}

/// The cure's loop never ends while `pause` cannot read a server, or too few replicas confirm.
fn can_end(host: Host<'_>) -> bool {
    let has_replicas = host.connected().is_none_or(|count| count >= host.acknowledged_by());
    let can_acknowledge = host.acknowledged_by() == 0 || host.cannot_acknowledge().is_none();
    host.pause().is_some() && has_replicas && can_acknowledge
}

fn eviction(host: Host<'_>) -> Option<Finding> {
    let text = "new locks are paused because Redis has evicted redismutex's own keys, and perhaps \
                locks and records of `once` too";
    let finding = Finding::new(Kind::LosesLocks, text).with_hint("see the row `eviction`");
    (host.pause()?.cause == Some(PauseCause::Eviction)).then_some(finding)
}
