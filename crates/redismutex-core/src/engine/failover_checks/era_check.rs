//! Sends `check_era.lua`, which asks a server for its replication id, and takes its reply.

use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::dating::Dating;
use crate::engine::failover_checks::phase::CheckPhase;
use crate::engine::failover_state::era_cache::{Era, SlotRole};
use crate::engine::failover_state::eras::EraTracker;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::failover::promotion::SoleGranter;
use crate::protocol::failover::proof::ProvableFailover;
use crate::protocol::failover::{
    self, EraCall, EraReport, EraScope, KnownHistory, NeededReplicas, PauseLength, ScriptForm,
};
use crate::protocol::{Fault, Value, era_of};
use std::sync::Arc;

pub(crate) const NO_REPLICATION_ID: &str =
    "INFO replication is refused inside scripts, or names no master_replid";

/// When a server gains slots, another slot may become the one that stores its failover pause. This
/// many slots are searched for the old one, which suffices for about 30 times as many slots.
pub(crate) const FORMER_HOME_SLOTS: usize = 64;

/// What the replicas have shown before a `check_era.lua`.
#[derive(Clone, Copy, Default)]
pub(super) struct ReplicaEvidence<'a> {
    /// The replication id that enough replicas follow.
    pub(super) confirmed: Option<&'a str>,
    /// The age of the server's promotion.
    pub(super) dated: Option<&'a SoleGranter>,
}

/// Begins to check `slot`. `confirmed`: the replication id that enough replicas follow.
pub(super) fn begin(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    slot: u16,
    confirmed: Option<&str>,
) -> Option<CheckPhase> {
    let eras = attempt.eras()?;
    let lane = attempt.lane();
    // A slot's pause follows its server's, so the confirmation goes to a server that waits for one.
    let waits = |home: &u16| {
        eras.cache.get(lane, connection.id(), *home).is_some_and(|era| era.is_unconfirmed())
    };
    let slot = confirmed.and_then(|_| attempt.home_slot()).filter(waits).unwrap_or(slot);
    if let Some(dating) = Dating::begin(attempt, connection, confirmed) {
        return Some(CheckPhase::Dating(Box::new(dating), slot));
    }
    // Only a cluster, a recorded wait or a repeated check runs the script often enough to gain from
    // EVALSHA.
    let is_frequent =
        eras.protection.is_by_slot() || eras.young.wait_to_record(attempt.sent()).is_some();
    let by_digest = eras.cache.repeats_check(lane, connection.id())
        || (is_frequent && eras.cache.takes_digest(lane, connection.id()));
    let form = if by_digest { ScriptForm::Digest } else { ScriptForm::Source };
    let evidence = ReplicaEvidence { confirmed, dated: None };
    Some(CheckPhase::CheckingEra(send(attempt, connection, slot, evidence, form)?, slot))
}

/// Sends `check_era.lua` for `slot`, unless the same call is in flight.
pub(super) fn send(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    slot: u16,
    evidence: ReplicaEvidence<'_>,
    form: ScriptForm,
) -> Option<Arc<SharedReply>> {
    let eras = attempt.eras()?;
    with_call(attempt, eras, connection, slot, evidence, |call| {
        eras.ask(attempt.lane(), connection, slot, call, form, attempt.sent())
    })
}

/// Sends `check_era.lua` for `slot` without waiting for its reply, so that an acquire can follow in
/// the same round trip. The acquire's own script checks the record that this leaves.
pub(super) fn record_slot(
    attempt: &impl RequestAttempt,
    eras: &EraTracker,
    connection: &impl Connection,
    slot: u16,
) {
    with_call(attempt, eras, connection, slot, ReplicaEvidence::default(), |call| {
        drop(connection.send(&[call.command(ScriptForm::Digest)]));
    });
}

/// Sends `check_era.lua` to a cluster node that owns no slot, and so cannot store its pause.
pub(super) fn send_without_record(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
) -> Option<Arc<SharedReply>> {
    let eras = attempt.eras()?;
    let longest = eras.pause_for(attempt.request(), attempt.sent());
    let call = EraCall {
        known: KnownHistory { id: "", has_restarted: eras.tells_of_restart(None, attempt.sent()) },
        confirmed: eras.confirmed(None),
        ..EraCall::new(b"", longest, EraScope::Server)
    };
    let reply = connection.send(&[call.command(ScriptForm::Source)]).pop()?;
    Some(SharedReply::new(reply, attempt.sent()))
}

/// Gathers what this client knows about `slot`, and passes the call to `send`.
fn with_call<T>(
    attempt: &impl RequestAttempt,
    eras: &EraTracker,
    connection: &impl Connection,
    slot: u16,
    evidence: ReplicaEvidence<'_>,
    send: impl FnOnce(EraCall<'_>) -> T,
) -> T {
    let lane = attempt.lane();
    let home = attempt.home_slot().filter(|home| *home != slot);
    let node = home.and_then(|home| eras.cache.get(lane, connection.id(), home));
    let node = node.and_then(|era| era.report).filter(|report| !report.history.is_empty());
    // If another slot stored the server's failover pause before, `slot` inherits that pause.
    let former = eras.cache.home(lane, connection.id()).filter(|(former, _)| *former != slot);
    let former = former.map(|(_, report)| report);
    let former_homes: Vec<_>;
    let scope = match (&node, &former) {
        (Some(node), _) => EraScope::Slot(node),
        (None, Some(former)) => EraScope::NewHome(former),
        (None, None) if eras.protection.is_by_slot() => {
            former_homes = attempt.ranked_slots().take(FORMER_HOME_SLOTS).collect();
            EraScope::Shard(&former_homes)
        }
        (None, None) => evidence.dated.map_or(eras.scope(), EraScope::DatedService),
    };
    // A slot that inherits its node's pause needs nothing else that this client has seen.
    let inherits = node.is_some() || former.is_some();
    debug_assert!(!inherits || eras.protection.is_by_slot());
    let last_id = if inherits { None } else { eras.last_history(slot) };
    let known = KnownHistory {
        id: last_id.as_deref().unwrap_or_default(),
        has_restarted: !inherits && eras.tells_of_restart(last_id.as_deref(), attempt.sent()),
    };
    // A slot's pause is as long as its server's, which other clients may have lengthened.
    let inherited = node.iter().chain(&former).map(|server| server.longest);
    let own = eras.pause_for(attempt.request(), attempt.sent());
    let longest = inherited.fold(own, Ord::max);
    send(EraCall {
        key: &era_of(slot),
        length: PauseLength { longest, client: &attempt.client_name() },
        known,
        confirmed: eras.confirmed(evidence.confirmed),
        replicas: NeededReplicas {
            count: eras.protection.replicas,
            linked: SoleGranter::linked_under(evidence.dated, evidence.confirmed),
        },
        scope,
        opening: eras.key_opening(connection),
        young_wait: None,
    })
}

/// Stores the reply of the `check_era.lua` for `slot` that was written at `asked`.
///
/// # Errors
/// The server gave no reply, or does not grant locks.
pub(super) fn learn(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    slot: u16,
    asked: Instant,
    reply: Result<Value, Fault>,
) -> Result<(), Fault> {
    let Some(eras) = attempt.eras() else { return Ok(()) };
    // This reply has waited for its reader, and must not clear the new process of suspicion.
    if eras.is_former_run(connection) {
        // After a failback, the connection may still be open.
        connection.close("its server has restarted");
        return Err(Fault::not_sent("the server has restarted"));
    }
    let lane = attempt.lane();
    let id = connection.id();
    let is_own = slot == eras.slot(&attempt.request().keys);
    let report = match reply {
        Ok(value) => EraReport::parse(&value),
        Err(fault) if fault.is_redirect() && !is_own => {
            eras.cache.home_moved(lane, id, slot, attempt.now());
            eras.young.on_look(asked, None);
            return Ok(());
        }
        Err(fault) if !fault.is_command_refusal() => return Err(fault),
        Err(fault) => {
            let fault = fault.with_hint(RESTART_CLIENTS);
            warn_unknown(attempt, fault.at("the script that reads redismutex:{0}:era"));
            None
        }
    };
    if report.as_ref().is_none_or(|report| report.history.is_empty()) {
        warn_unknown(attempt, Fault::not_sent(NO_REPLICATION_ID));
    }
    let now = attempt.now();
    if report.as_ref().is_some_and(|report| !report.left.is_zero())
        && eras.cache.get(lane, id, slot).is_none()
    {
        // All holders are about to restore their locks: load `restore.lua`. A refusal is harmless.
        drop(connection.send(&[failover::load()]));
    }
    if eras.protection.fails_over
        && let Some(report) = &report
        && let Some(failover) = ProvableFailover::of(slot, report)
        && eras.proof.request(failover, now + report.left)
    {
        attempt.wake_failover_tasks();
    }
    let is_home = attempt.home_slot().is_none_or(|home| home == slot);
    let role = if is_home { SlotRole::Home } else { SlotRole::Locks };
    eras.learn(lane, connection, slot, role, Era::new(report, asked, now));
    Ok(())
}

/// A client keeps a fallback until it reconnects, and `doctor` cannot see that from outside.
pub(crate) const RESTART_CLIENTS: &str = "once the server allows it, restart running clients";
const MAY_GRANT_TWICE: &str =
    "after a failover or a restart a lock may be granted twice, and so have two holders";

/// Warns, once for each server, that clients cannot detect forgotten grants.
pub(crate) fn warn_unknown(attempt: &impl RequestAttempt, why: Fault) {
    if attempt.eras().is_some_and(EraTracker::should_warn) {
        attempt.degraded(MAY_GRANT_TWICE, why);
    }
}

/// Warns once of a proxy that passes on a `run_id`, but keeps the connection when that changes.
pub(crate) fn warn_of_proxy(attempt: &impl RequestAttempt) {
    if attempt.eras().is_some_and(EraTracker::should_warn_of_proxy) {
        let why = Fault::not_sent("INFO names no master_replid, as behind some proxies");
        attempt.degraded(MAY_GRANT_TWICE, why.of_missing_history());
    }
}
