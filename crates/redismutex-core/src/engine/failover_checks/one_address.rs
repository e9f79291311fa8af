//! Holds back a lease from a primary behind one address, until a reading or a question lets it
//! count. `failover_state/standing.rs` decides.

use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::authority::Authority;
use crate::engine::failover_checks::phase::PrimaryCheck;
use crate::engine::failover_state::address_watch::{AddressWatch, PendingReading};
use crate::engine::failover_state::standing::Standing;
use crate::protocol::failover::reading::ReplicaPoll;
use crate::protocol::failover::stop::{ALLOW_CUT_RECORD, Stop};
use crate::protocol::{Effect, Fault, FaultKind, Value};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

const ADDRESS_HAS_MOVED: &str = "its address leads to another primary now";

/// `None` unless the request may start or prolong something that its caller relies on.
fn watch(attempt: &impl RequestAttempt) -> Option<&AddressWatch> {
    match attempt.request().effect() {
        Effect::Releases | Effect::Reads => None,
        _ if attempt.ignores_pauses() => None,
        Effect::Takes | Effect::Lengthens | Effect::Replaces | Effect::Records => {
            attempt.eras()?.address.as_ref()
        }
    }
}

/// Queues the reading that travels with the request, if one is due, and begins a due question.
///
/// A client that has to stay at a replaced server goes on sending. No reply counts, but only a
/// refusal shows that the server has been demoted, after which holders restore their locks.
///
/// # Errors
/// The client leaves a replaced server, so the request is not to be sent.
pub(super) fn prepare(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
) -> Result<Option<Arc<PendingReading>>, Fault> {
    let Some(watch) = watch(attempt) else { return Ok(None) };
    if watch.replaced_at(connection).is_some() && !must_stay(attempt, connection) {
        return Err(leave(attempt, FaultKind::NotSent));
    }
    ask_if_due(attempt, watch);
    Ok(watch.queue_reading(attempt.lane(), connection, attempt.sent()))
}

fn ask_if_due(attempt: &impl RequestAttempt, watch: &AddressWatch) {
    if watch.begin_question(attempt.sent(), attempt.now()) {
        attempt.wake_failover_tasks();
    }
}

/// Whether a lease still runs at a replaced server.
fn must_stay(attempt: &impl RequestAttempt, connection: &impl Connection) -> bool {
    attempt.eras().is_some_and(|eras| eras.must_stay_at(connection, attempt.now()))
}

fn leave(attempt: &impl RequestAttempt, kind: FaultKind) -> Fault {
    attempt.leave(ADDRESS_HAS_MOVED);
    moved(attempt, kind)
}

/// The fault after which a call repeats its request at once, on a new connection.
fn moved(attempt: &impl RequestAttempt, kind: FaultKind) -> Fault {
    let fault = Fault::new(kind, ADDRESS_HAS_MOVED).at(attempt.address());
    fault.without_outage().with_new_connection()
}

/// Polls the reply to `reading`, and passes it to the server's state.
pub(super) fn poll_reading(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    reading: &PendingReading,
    cx: &Context<'_>,
) -> Poll<Result<(), Fault>> {
    let reply = ready!(reading.reply.poll(cx));
    let Some(watch) = watch(attempt) else { return Poll::Ready(Ok(())) };
    let parsed = match &reply.0 {
        Err(fault) if fault.may_pass() && !fault.is_about_key() => {
            return Poll::Ready(Err(fault.clone()));
        }
        reply => ReplicaPoll::parse(reply.as_ref().unwrap_or(&Value::Nil)),
    };
    let sent = reading.reply.sent;
    let has_lost_readings = watch.with_state(connection, |state| match parsed {
        Some(parsed) => {
            state.on_reading(parsed, sent, reply.1);
            false
        }
        None => state.on_refused(reading.form, sent),
    });
    if has_lost_readings == Some(true) {
        let cost = "this process does not notice if the primary is cut off from its replicas, so \
                    a lock may have two holders in a partition";
        let why = Fault::not_sent("INFO is refused, or no longer shows a replication id");
        attempt.degraded(cost, why.with_hint("allow INFO, which is tried again every 5s"));
    }
    if watch.should_warn_of_record() {
        let cost = "a new process does not know that the primary was cut off from its replicas, \
                    so a lock may have two holders after a partition";
        let why = Fault::not_sent("the script that keeps redismutex:{0}:cut is refused");
        attempt.degraded(cost, why.with_hint(ALLOW_CUT_RECORD));
    }
    Poll::Ready(Ok(()))
}

/// Judges the reply to a request that was written at `sent`.
pub(super) fn judge(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    sent: Instant,
) -> Authority {
    let Some(watch) = watch(attempt) else { return Authority::Confirmed };
    match watch.with_state(connection, |state| state.standing(sent)) {
        Some(Standing::Counts) => Authority::Confirmed,
        Some(Standing::NeedsReading) => {
            let reading = watch.queue_reading(attempt.lane(), connection, attempt.now());
            connection.send_queued();
            Authority::Checking(match reading {
                Some(reading) => PrimaryCheck::ReplicaPoll(reading),
                // Another request has just taken one, so this check ends at its first poll.
                None => PrimaryCheck::AddressProbe,
            })
        }
        Some(Standing::NeedsAnswer) => Authority::Checking(PrimaryCheck::AddressProbe),
        Some(Standing::Stopped(Stop::Replaced)) if !must_stay(attempt, connection) => {
            Authority::Denied(leave(attempt, FaultKind::Unknown))
        }
        Some(Standing::Stopped(stop)) => {
            Authority::Denied(stop.fault(FaultKind::Unknown, &attempt.address()))
        }
        None => Authority::Denied(moved(attempt, FaultKind::Unknown)),
    }
}

/// Polls [`PrimaryCheck::ReplicaPoll`].
pub(super) fn poll_late_reading(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    reading: &PendingReading,
    sent: Instant,
    cx: &Context<'_>,
) -> Poll<Authority> {
    Poll::Ready(match ready!(poll_reading(attempt, connection, reading, cx)) {
        Ok(()) => judge(attempt, connection, sent),
        // Only the reading has failed: the request itself was executed.
        Err(fault) => Authority::Denied(Fault { kind: FaultKind::Unknown, ..fault }),
    })
}

/// Polls [`PrimaryCheck::AddressProbe`].
pub(super) fn poll_answer(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    sent: Instant,
    cx: &Context<'_>,
) -> Poll<Authority> {
    if let Some(watch) = watch(attempt) {
        watch.wake_at_answer(cx.waker());
        ask_if_due(attempt, watch);
        let standing = watch.with_state(connection, |state| state.standing(sent));
        if standing == Some(Standing::NeedsAnswer) {
            return Poll::Pending;
        }
    }
    Poll::Ready(judge(attempt, connection, sent))
}

/// The fault of a request whose time has ended in [`PrimaryCheck::AddressProbe`].
pub(crate) fn unanswered(attempt: &impl RequestAttempt, connection: &impl Connection) -> Fault {
    let stop = |watch: &AddressWatch| watch.with_state(connection, |it| it.stop(attempt.sent()))?;
    match watch(attempt).and_then(stop) {
        Some(stop) => stop.fault(FaultKind::Unknown, &attempt.address()),
        None => {
            let why = "a replica is missing, and a new connection has not yet shown whether the \
                       address still leads to this primary";
            Fault::unknown(why).at(attempt.address()).without_outage()
        }
    }
}
