//! Drives the acquisition of a single flight, which ends with the lock or with the result.

use crate::engine::acquire::round::acquire_in_one_round;
use crate::engine::acquire::{AcquireCall, AcquireError};
use crate::engine::env::Env;
use crate::engine::holding::held_lock::HeldLock;
use crate::engine::servers::Servers;
use crate::engine::timeout::within;
use crate::engine::waiting::flights::Role;
use crate::machine::Failure;
use crate::protocol::LockKeys;
use crate::{OnUnavailable, Settings};
use std::sync::Arc;

/// How a single flight continues for one caller.
#[derive(Debug)]
pub enum Flight<G> {
    /// Another caller has computed this result.
    Ready(Arc<[u8]>),
    /// This caller holds the lock. It must compute and store the result, and then release the lock.
    Compute(G),
}

/// Waits for the result of `keys`, or for its lock. `token` comes from
/// [`flight::token`](crate::protocol::flight::token), and `servers` must not be a quorum. If this
/// caller passes the lock to a newer one, it goes on under another `token`.
///
/// # Errors
/// [`AcquireError`]. Any lock or queue entry is released.
///
/// # Cancel safety
/// Dropping the future releases any lock or queue entry, and other callers keep waiting.
pub async fn join_flight<E: Env>(
    servers: &Arc<Servers<E>>,
    settings: &Settings,
    keys: &Arc<LockKeys>,
    token: &mut Arc<str>,
) -> Result<Flight<HeldLock<E>>, AcquireError> {
    let env = servers.env();
    let started = env.now();
    let pause_allowance = servers.pause_allowance(settings);
    let caller = servers.flights.join(&keys.lock, started, settings, pause_allowance);
    let mut role = within(env, started + settings.wait.block_time, caller.role()).await;
    // The leader may have met a pause that does not count as block time.
    while role.is_none() && !settings.wait.is_try() {
        let end = caller.block_time().end();
        if end <= env.now() {
            break;
        }
        role = within(env, end, caller.role()).await;
    }
    let block_time = caller.block_time();
    let leader = match role {
        Some(Role::Served(result)) => return Ok(Flight::Ready(result)),
        Some(Role::Computing(held)) => return Ok(Flight::Compute(held)),
        Some(Role::Leader) => Some(caller),
        // The block time is over. One request of its own gives this caller the reason.
        None => {
            drop(caller);
            None
        }
    };
    let skips_outage = settings.on_unavailable == OnUnavailable::Compute;
    let mut joined = AcquireCall::new(servers, keys, settings, started);
    joined.resumes_at = block_time.resumes_at().min(env.now());
    joined.pauses_met = Some(Box::new(block_time.met));
    joined.leader = leader;
    joined.skips_outage = skips_outage;
    let call = &mut joined;
    let failure = loop {
        if skips_outage && let Some(fault) = servers.known_failure(keys) {
            break Failure::Unavailable(fault);
        }
        match (acquire_in_one_round(call, settings, token.clone()).await, &call.leader) {
            // A caller that has waited has less time left to compute than a newer one.
            (Ok(held), Some(leader)) if leader.has_followed || call.requests > 1 => {
                match leader.pass(held, settings) {
                    Some(held) => return Ok(Flight::Compute(held)),
                    None => *token = format!("{token}+").into(),
                }
                call.resumes_at = call.resumes_at.min(env.now());
            }
            (Ok(held), _) => return Ok(Flight::Compute(held)),
            (Err(Failure::Computed(result)), leader) => {
                leader.iter().for_each(|leader| leader.serve(&result, call.asked_at));
                return Ok(Flight::Ready(result));
            }
            (Err(Failure::Permanent(fault)), _) if fault.is_command_refusal() => {
                let why = "get_or_compute needs scripts and the keys beside the lock";
                break Failure::Permanent(fault.at(why));
            }
            (Err(Failure::Unavailable(fault)), _) if skips_outage => {
                servers.note_unavailable(keys, &fault, call.asked_at);
                break Failure::Unavailable(fault);
            }
            (Err(failure), _) => break failure,
        }
    };
    drop(joined);
    let is_expected = skips_outage && matches!(failure, Failure::Unavailable(_));
    let error = AcquireError::of(failure, started.until(env.now()));
    if !is_expected {
        error.report(env, keys, settings);
    }
    Err(error)
}
