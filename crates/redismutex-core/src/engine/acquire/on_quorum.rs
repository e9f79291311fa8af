//! Acquires a lock on a quorum, in rounds.
//!
//! A round asks every voter once, and never waits: a caller that waited with some votes would keep
//! all others from a majority. So a caller waits between its rounds, in a queue of its process.

use super::refused_try::RefusedTry;
use super::round::acquire_in_one_round;
use super::{AcquireCall, Attempt};
use crate::Settings;
use crate::engine::env::Env;
use crate::engine::failover_state::young::LOOK_INTERVAL;
use crate::engine::holding::held_lock::HeldLock;
use crate::engine::servers::quorum::waiting::QuorumWaiter;
use crate::engine::waiting::local_queue::ReleaseNotice;
use crate::machine::{BlockTime, Failure, Jitter};
use crate::protocol::Fault;
use std::sync::Arc;

/// What a caller does about a busy lock.
enum Caller {
    /// It has a block time, and waits for a release.
    Waits(QuorumWaiter),
    /// It has none, and asks again only if a split vote may have refused it.
    Tries(Option<RefusedTry>),
    /// It gives up: an adoption has no rival, and another acquisition follows a preliminary one.
    GivesUp,
}

/// When the next round begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    Now,
    AfterRelease,
}

impl Caller {
    /// A new caller, and the turn of its first round.
    async fn arrive<E: Env>(
        call: &mut AcquireCall<'_, E>,
        settings: &Settings,
        token: &str,
    ) -> (Self, Turn) {
        if settings.wait.is_try() {
            let is_try = call.previous_token.is_none() && call.attempt == Attempt::Final;
            return (if is_try { Self::Tries(None) } else { Self::GivesUp }, Turn::Now);
        }
        let AcquireCall { servers, keys, started, .. } = *call;
        let inbox = servers.inbox();
        let channel = servers.release_channel();
        // A new caller must not overtake the waiters of this process, nor remote waiters that this
        // process has just notified of a release.
        let is_behind_local = inbox.local_queues.has(&keys.lock);
        let is_behind_remote = !is_behind_local && channel.has_remote_waiters(keys).await;
        // Join the local queue first: the lock may be released while the first request is in
        // flight.
        let position = inbox.local_queues.join(&keys.lock, inbox.mailboxes.new_id());
        let waiter = QuorumWaiter::new(position, settings, Jitter::new(token, started.0));
        if is_behind_remote {
            inbox.local_queues.notify(&keys.lock, ReleaseNotice::MayBeFree);
        }
        let turn = if is_behind_local || is_behind_remote { Turn::AfterRelease } else { Turn::Now };
        (Self::Waits(waiter), turn)
    }

    /// The turn after a round that has failed.
    fn next_turn(&self) -> Turn {
        match self {
            Self::Waits(_) => Turn::AfterRelease,
            Self::Tries(_) | Self::GivesUp => Turn::Now,
        }
    }

    /// Whether only the clock wakes this caller in the pause of `fault`, and no release.
    fn sleeps_through(&self, fault: &Fault) -> bool {
        fault.is_young_wait() || fault.pause_left().is_some() && !matches!(self, Self::Waits(_))
    }

    /// Whether no waiter of this process is ahead.
    fn is_first(&self) -> bool {
        match self {
            Self::Waits(waiter) => waiter.position.ahead() == 0,
            Self::Tries(_) | Self::GivesUp => true,
        }
    }

    fn on_fault(&mut self) {
        if let Self::Waits(waiter) = self {
            waiter.on_fault();
        }
    }
}

pub(super) async fn acquire_on_quorum<E: Env>(
    call: &mut AcquireCall<'_, E>,
    settings: &Settings,
    token: Arc<str>,
) -> Result<HeldLock<E>, Failure> {
    let AcquireCall { servers, keys, started, .. } = *call;
    let env = servers.env();
    let channel = servers.release_channel();
    let no_wait = settings.for_single_try();
    let outwaits_pauses = call.attempt == Attempt::Final && !settings.wait.is_optional();
    let mut block_time = BlockTime::new(started, settings.wait);
    let (mut caller, mut turn) = Caller::arrive(call, settings, &token).await;
    for round in 1u32.. {
        if let (Caller::Waits(waiter), Turn::AfterRelease) = (&mut caller, turn) {
            channel.wait_for_release(keys, waiter, block_time.end()).await;
        }
        // With one owner token for all rounds, a late release could undo the next round's votes.
        let token = if round == 1 { token.clone() } else { format!("{token}.{round}").into() };
        call.resumes_at = block_time.resumes_at().min(env.now());
        let outcome = acquire_in_one_round(call, &no_wait, token.clone()).await;
        let now = env.now();
        match &outcome {
            Err(Failure::Unavailable(fault)) if outwaits_pauses => {
                block_time.on_pause(now, fault, servers.pause_allowance(settings));
            }
            _ => block_time.resume(now),
        }
        let has_time = now < block_time.end();
        turn = match outcome {
            Ok(held) => {
                if turn == Turn::AfterRelease {
                    channel.announce_grant(keys, settings.first_lease());
                }
                if let Caller::Waits(waiter) = caller {
                    waiter.position.leave_with_lock();
                }
                return Ok(held);
            }
            Err(Failure::Busy) => {
                if let Caller::Tries(refused) = &mut caller {
                    let refused = refused.get_or_insert_with(|| RefusedTry::new(&token, now));
                    if !refused.repeats(call, &token).await {
                        break;
                    }
                } else if has_time {
                    call.faults.record(None);
                } else {
                    break;
                }
                caller.next_turn()
            }
            Err(Failure::Unavailable(fault)) if has_time && caller.sleeps_through(&fault) => {
                call.faults.store(Some(&fault));
                call.report_wait(&fault);
                env.waits_for(None);
                let latest = block_time.resumes_at().min(block_time.end());
                env.sleep_until((now + LOOK_INTERVAL).min(latest)).await;
                caller.on_fault();
                // The first waiter of this process asks as soon as the wait is over.
                let has_slept = now < block_time.resumes_at();
                if caller.is_first() && has_slept { Turn::Now } else { caller.next_turn() }
            }
            Err(Failure::Unavailable(fault)) if has_time && !settings.wait.is_optional() => {
                call.faults.record(Some(&fault));
                caller.on_fault();
                caller.next_turn()
            }
            Err(Failure::Unavailable(fault))
                if let Some(next) = block_time.awaits_server(now, &fault) =>
            {
                call.faults.record(Some(&fault));
                env.waits_for(None);
                env.sleep_until(next).await;
                Turn::Now
            }
            Err(failure) => return Err(failure),
        };
    }
    Err(Failure::Busy)
}
