//! Answers an acquire that a young server must not grant. A held lock stays busy, because a caller
//! that may work without its lock would otherwise run beside the holder.

use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::phase::{CheckPhase, NextStep, Preflight};
use crate::engine::failover_state::protection::YoungRule;
use crate::engine::failover_state::young::LOOK_INTERVAL;
use crate::engine::reply::Reply;
use crate::protocol::failover::{self, withheld};
use crate::protocol::{Fault, Request, Value};
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Asks whether the lock is held, at a server that is young for `left` more.
pub(super) fn begin(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    left: Duration,
) -> Preflight {
    let phase = match withheld::script(attempt.request(), LOOK_INTERVAL) {
        Some(script) if attempt.uses_scripts() => {
            connection.send(&[script]).pop().map(|reply| CheckPhase::Withholding(reply, left))
        }
        _ => ask_plainly(attempt, connection, left),
    };
    phase.map_or_else(|| Preflight::Refused(paused(attempt, left)), Preflight::Check)
}

/// Takes the reply of `withheld.lua`, which needs EVAL and TIME.
pub(super) fn on_script_reply(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    left: Duration,
    reply: Result<Value, Fault>,
    read: Instant,
) -> NextStep {
    if reply.as_ref().is_err_and(Fault::is_command_refusal)
        && let Some(phase) = ask_plainly(attempt, connection, left)
    {
        return NextStep::Wait(phase);
    }
    on_reply(attempt, left, reply, read)
}

/// Takes a reply in the form of `withheld.lua`.
pub(super) fn on_reply(
    attempt: &impl RequestAttempt,
    left: Duration,
    reply: Result<Value, Fault>,
    read: Instant,
) -> NextStep {
    match reply {
        Ok(Value::Nil) => NextStep::Fail(paused(attempt, left)),
        Ok(value) => NextStep::Answer(value, read),
        // ASK says that the lock is not here, which this server may have forgotten.
        Err(fault) if fault.is_ask() => NextStep::Fail(paused(attempt, left)),
        Err(fault) => NextStep::Reply(Err(fault), read),
    }
}

fn ask_plainly(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    left: Duration,
) -> Option<CheckPhase> {
    let replies = connection.send(&withheld::commands(attempt.request()));
    let [holder, ttl] = replies.try_into().ok()?;
    let query = HolderQuery { holder, ttl, read_holder: None };
    Some(CheckPhase::WithholdingPlainly(Box::new(query), left))
}

/// The replies to [`withheld::commands`].
pub(crate) struct HolderQuery {
    holder: Reply,
    ttl: Reply,
    read_holder: Option<Result<Value, Fault>>,
}

impl HolderQuery {
    /// The reply that `withheld.lua` would give to `request`, and when it was read.
    pub(super) fn poll(
        &mut self,
        request: &Request,
        cx: &mut Context<'_>,
    ) -> Poll<(Result<Value, Fault>, Instant)> {
        let holder = match &self.read_holder {
            Some(holder) => holder,
            None => self.read_holder.insert(ready!(Pin::new(&mut self.holder).poll(cx)).0),
        };
        let (ttl, read) = ready!(Pin::new(&mut self.ttl).poll(cx));
        Poll::Ready((withheld::reply(request, LOOK_INTERVAL, holder.clone(), ttl), read))
    }
}

/// The fault for a free lock that is withheld for `left` more.
fn paused(attempt: &impl RequestAttempt, left: Duration) -> Fault {
    let address = attempt.address();
    let Some(eras) = attempt.eras() else { return failover::fault(left) };
    let is_due_to_clock = eras.young.is_due_to_clock(attempt.sent());
    match eras.protection.when_young {
        YoungRule::Waits(_) if is_due_to_clock => {
            failover::clock_fault_at(&address, left).in_young_wait()
        }
        YoungRule::Waits(_) => eras.young.fault_at(&address, left),
        _ if is_due_to_clock => failover::clock_fault_at(&address, left),
        YoungRule::AlwaysPauses => failover::always_pause_fault_at(&address, left),
        YoungRule::PausesInFallback | YoungRule::Grants => {
            failover::fallback_fault_at(&address, left)
        }
    }
}
