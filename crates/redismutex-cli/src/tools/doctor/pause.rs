//! The row for a pause that runs, or is about to begin.

use super::cure::Cure;
use super::finding::{Blocker, Finding, Kind, PAUSE};
use super::host::{Host, primaries};
use super::url::{is_cluster, skips_pause};
use crate::args::ServerArgs;
use crate::report::pause::{Pause, SHORTER_WAIT, SKIPPED};
use crate::server::is_pause_skipped;
use crate::tools::pause::waits_for_replicas;
use crate::tools::survey::Survey;
use redismutex::unstable::pause::PauseStatus;

/// The finding of `doctor` about a pause.
pub(super) struct PauseFinding {
    pub(super) finding: Finding,
    /// False in a recorded pause, in which the server grants no lock to any client.
    pub(super) allows_test_lock: bool,
}

/// The finding for a server that grants no locks after a start or a failover. `inspected` is the
/// pause as the inspection of a lock shows it.
pub(super) fn examine(
    args: &ServerArgs,
    survey: &Survey,
    inspected: Option<Pause>,
) -> Option<PauseFinding> {
    let kind = Kind::Blocks(match &survey.urls[..] {
        urls if urls.iter().all(|url| skips_pause(&url.deployment)) => Blocker::SkippablePause,
        [url] if is_cluster(url) => Blocker::ShardPause,
        _ => Blocker::Pause,
    });
    // The cure's loop never ends while `pause` cannot read a server, or too few replicas confirm.
    let can_end = |host: Host<'_>| {
        let has_replicas = host.connected().is_none_or(|count| count >= host.acknowledged_by());
        host.pause().is_some()
            && has_replicas
            && (host.acknowledged_by() == 0 || host.cannot_acknowledge().is_none())
    };
    let cure = primaries(survey).all(can_end).then(Cure::wait);
    let warning =
        |text, hint| Finding::warning(kind, PAUSE, text).with_hint(hint).with_cures(cure.clone());
    let with_test_lock = |finding| PauseFinding { finding, allows_test_lock: true };
    let (waiting, running): (Vec<_>, Vec<_>) =
        pauses(survey).into_iter().partition(|it| it.waits_for_replicas);
    let worst = Pause::worst(running.into_iter().map(Pause::of_status));
    let Some(pause) = worst.or(inspected) else {
        // No client has recorded this pause, because `acknowledged_by` is new.
        let hint = "run `redismutex pause --prove` until it succeeds, before your clients start";
        return Some(with_test_lock(warning(waits_for_replicas(waiting.first()?.left), hint)));
    };
    if pause.is_young {
        // The record of `pause --end` would hide a later move of the address to this server.
        let finding = warning(pause.sentence(), "wait, also after a first start");
        return Some(with_test_lock(
            match survey.urls.iter().any(|url| url.deployment.always_pauses()) {
                true => finding.with_note("the URL has after_restart=always_pause"),
                false => finding.with_note(SHORTER_WAIT),
            },
        ));
    }
    let text = match worst {
        // A pause that waits for replicas counts only if a client has recorded it.
        None if !waiting.is_empty() => waits_for_replicas(pause.left),
        _ => pause.sentence(),
    };
    let hint = "see `redismutex pause`, and wait; `redismutex pause --end` is safe only if every \
                earlier holder has stopped, and not on a spare server that will replace another";
    let finding = match is_pause_skipped(args) {
        true => Finding::warning(kind, PAUSE, format!("{text}; {SKIPPED}")),
        false => warning(text, hint),
    };
    let note = "no test lock was tried, so its rows are missing: run doctor again after the pause";
    Some(PauseFinding { finding: finding.with_note(note), allows_test_lock: false })
}

/// The pauses that run or are about to begin. Of a quorum, the one that a majority waits for.
fn pauses(survey: &Survey) -> Vec<&PauseStatus> {
    let mut statuses: Vec<_> = primaries(survey).filter_map(|it| it.pause()).collect();
    let voters = survey.urls.len();
    if voters > 1 {
        statuses.sort_by_key(|status| status.left);
        // The shards of a cluster that votes do not count one by one.
        let has_shards = primaries(survey).count() > voters;
        statuses = statuses.get(voters / 2).filter(|_| !has_shards).into_iter().copied().collect();
    }
    statuses.retain(|status| status.pauses());
    statuses
}
