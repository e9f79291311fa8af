//! Drives an [`Acquisition`] against one server or a quorum.

mod fault_reporter;
pub(super) mod flight;
pub(super) mod pause;

use super::holding::claim::Claim;
use super::quorum::waiting::QuorumWaiter;
use super::waiting::local_queue::ReleaseNotice;
use super::waiting::mailboxes::{Mail, MailboxGuard};
use super::{Env, Event, EventKind, HeldLock, Lane, Lease, LocalCaller, Route, Servers, within};
use crate::machine::{Acquisition, Failure, Jitter, LeaseState, Requester, Step};
use crate::protocol::{AcquireReply, BusyReply, Fault, LockKeys};
use crate::{Instant, Settings};
use fault_reporter::FaultReporter;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// Why an acquisition failed.
#[derive(Clone, Debug)]
pub enum AcquireError {
    /// Another client held the lock for the whole block time.
    Busy {
        /// How long the acquisition waited.
        waited: Duration,
    },
    /// The server was unavailable or refused the request.
    Fault(Fault),
}

/// Acquires a lock, waiting for at most the block time.
///
/// # Errors
/// [`AcquireError`]. Any lock or queue entry is released.
///
/// # Cancel safety
/// Dropping the future releases any lock or queue entry.
pub fn acquire<E: Env>(
    servers: Arc<Servers<E>>,
    settings: &Settings,
    keys: Arc<LockKeys>,
    token: Arc<str>,
) -> impl Future<Output = Result<HeldLock<E>, AcquireError>> {
    acquire_from(None, servers, settings, keys, token, FailureEvent::Reported)
}

/// Takes over the lock held with `previous_token`, which becomes invalid.
///
/// # Errors
/// [`AcquireError`]. A lock that was not taken over is still held, and the call may be retried.
pub async fn adopt<E: Env>(
    servers: Arc<Servers<E>>,
    settings: &Settings,
    keys: Arc<LockKeys>,
    previous_token: Arc<str>,
    token: Arc<str>,
) -> Result<HeldLock<E>, AcquireError> {
    let settings = Settings { block_time: Duration::ZERO, ..settings.clone() };
    acquire_from(Some(previous_token), servers, &settings, keys, token, FailureEvent::Reported)
        .await
}

/// Acquires a lock if that needs no waiting. `None` is not reported as an event, because the caller
/// goes on with [`acquire`], which meets the same holder or fault.
///
/// # Errors
/// If a silent server has used up the time of the whole call.
pub async fn acquire_if_free<E: Env>(
    servers: Arc<Servers<E>>,
    settings: &Settings,
    keys: Arc<LockKeys>,
    token: Arc<str>,
) -> Result<Option<HeldLock<E>>, AcquireError> {
    let (env, at_once) =
        (servers.env().clone(), Settings { block_time: Duration::ZERO, ..settings.clone() });
    let (started, limit) = (env.now(), settings.block_time.max(env.limits().reply_timeout));
    match acquire_from(None, servers, &at_once, keys.clone(), token, FailureEvent::Omitted).await {
        Err(AcquireError::Fault(fault)) if env.now() >= started + limit => {
            let failure = Failure::Unavailable(fault);
            Err(acquire_error(&env, &keys, settings, started, failure, FailureEvent::Reported))
        }
        outcome => Ok(outcome.ok()),
    }
}

/// Whether a failed acquisition is reported as an event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureEvent {
    Reported,
    Omitted,
}

/// What all rounds of one call of `acquire` or `adopt` have in common.
struct AcquireCall<'a, E: Env> {
    previous_token: Option<Arc<str>>,
    servers: &'a Arc<Servers<E>>,
    keys: &'a Arc<LockKeys>,
    started: Instant,
    /// How many requests were made, when the last one was, and whether its response is still due.
    requests: u32,
    asked_at: Instant,
    is_asking: bool,
    /// For a single flight that acts for the other callers of its process.
    leader: Option<LocalCaller<'a, HeldLock<E>>>,
    faults: FaultReporter<'a, E>,
}

impl<'a, E: Env> AcquireCall<'a, E> {
    fn new(
        servers: &'a Arc<Servers<E>>,
        keys: &'a Arc<LockKeys>,
        settings: &'a Settings,
        started: Instant,
    ) -> Self {
        let faults = FaultReporter::new(servers, keys.clone(), &settings.label);
        Self {
            previous_token: None,
            servers,
            keys,
            started,
            requests: 0,
            asked_at: started,
            is_asking: false,
            leader: None,
            faults,
        }
    }
}

pub(super) async fn acquire_from<E: Env>(
    previous_token: Option<Arc<str>>,
    servers: Arc<Servers<E>>,
    settings: &Settings,
    keys: Arc<LockKeys>,
    token: Arc<str>,
    failure_event: FailureEvent,
) -> Result<HeldLock<E>, AcquireError> {
    let env = servers.env();
    let started = env.now();
    let mut call = AcquireCall::new(&servers, &keys, settings, started);
    call.previous_token = previous_token;
    let outcome = match servers.is_quorum() {
        false => acquire_in_one_round(&mut call, settings, token).await,
        // Boxed to keep the future small for a single server.
        true => Box::pin(acquire_on_quorum(&mut call, settings, token)).await,
    };
    drop(call);
    outcome.map_err(|failure| acquire_error(env, &keys, settings, started, failure, failure_event))
}

/// Converts the failure of an acquisition that began at `started`.
fn acquire_error(
    env: &impl Env,
    keys: &LockKeys,
    settings: &Settings,
    started: Instant,
    failure: Failure,
    failure_event: FailureEvent,
) -> AcquireError {
    let waited = started.until(env.now());
    let (kind, failure) = match failure {
        Failure::Busy | Failure::Computed(_) => {
            (EventKind::Busy { waited }, AcquireError::Busy { waited })
        }
        Failure::Unavailable(fault) | Failure::Permanent(fault) => {
            (EventKind::Unavailable(fault.clone()), AcquireError::Fault(fault))
        }
    };
    if failure_event == FailureEvent::Reported {
        env.report(Event { key: keys.lock.clone(), label: settings.label.clone(), kind });
    }
    failure
}

/// Acquires on a quorum, in rounds. Each round has a new owner token, so that a late release of a
/// failed round's votes cannot undo the votes of the next round.
async fn acquire_on_quorum<E: Env>(
    call: &mut AcquireCall<'_, E>,
    settings: &Settings,
    token: Arc<str>,
) -> Result<HeldLock<E>, Failure> {
    let AcquireCall { servers, keys, started, .. } = *call;
    let timeout_at = started + settings.block_time;
    let (mailboxes, local_queues) = (&servers.inbox().mailboxes, &servers.inbox().local_queues);
    let channel = servers.release_channel();
    let join = || {
        let (id, random) = (mailboxes.new_id(), Jitter::new(&token, started.0));
        QuorumWaiter::new(local_queues.join(&keys.lock, id), settings, random)
    };
    // A new caller must not overtake the waiters of this process, nor remote waiters that this
    // process has just notified of a release.
    let waits = !settings.block_time.is_zero();
    let is_behind = waits && local_queues.has(&keys.lock);
    let takes_again = waits && !is_behind && channel.has_remote_waiters(keys).await;
    let mut has_to_wait = is_behind || takes_again;
    // Join the local queue first: the lock may be released while the first request is in flight.
    let mut waiter = waits.then(join);
    if takes_again {
        local_queues.notify(&keys.lock, ReleaseNotice::MayBeFree);
    }
    for round in 1u32.. {
        if let Some(waiter) = waiter.as_mut().filter(|_| has_to_wait) {
            channel.wait_for_release(keys, waiter, timeout_at).await;
        }
        let token = if round == 1 { token.clone() } else { format!("{token}.{round}").into() };
        let no_wait = Settings { block_time: Duration::ZERO, ..settings.clone() };
        match acquire_in_one_round(call, &no_wait, token).await {
            Err(Failure::Busy) if servers.env().now() < timeout_at => call.faults.record(None),
            Err(Failure::Unavailable(fault)) if servers.env().now() < timeout_at => {
                call.faults.record(Some(&fault));
                waiter.iter_mut().for_each(QuorumWaiter::on_fault);
            }
            Ok(held) => {
                if has_to_wait {
                    channel.announce_grant(keys, settings.first_lease());
                }
                waiter.into_iter().for_each(|waiter| waiter.position.leave_with_lock());
                return Ok(held);
            }
            Err(failure) => return Err(failure),
        }
        has_to_wait = true;
    }
    Err(Failure::Busy)
}

async fn acquire_in_one_round<E: Env>(
    call: &mut AcquireCall<'_, E>,
    settings: &Settings,
    token: Arc<str>,
) -> Result<HeldLock<E>, Failure> {
    let AcquireCall { servers, keys, started, .. } = *call;
    let env = servers.env();
    let id = servers.inbox().mailboxes.new_id();
    let (label, previous_token) = (settings.label.clone(), call.previous_token.clone());
    let requester =
        Requester { keys: keys.clone(), token: token.clone(), label, id, previous_token };
    let channel = servers.subscribed_channel(keys);
    let mut acquisition = Acquisition::new(requester, settings, started, channel);
    acquisition.limit_reply_validity(servers.reply_validity());
    if let [Route::Cluster(_)] = servers.voters() {
        acquisition.check_for_failovers();
    }
    let mut mailbox: Option<MailboxGuard> = None;
    let mut claim = Claim::new(servers.clone(), keys.clone(), token.clone());
    let mut has_reported_pause = false;
    // Explains the failover pause, if the last reply reported one.
    let mut paused: Option<Box<Fault>> = None;
    loop {
        let now = env.now();
        let newest_follower = call.leader.as_ref().and_then(|it| it.newest_follower(None));
        newest_follower.into_iter().for_each(|started| acquisition.add_caller(now, started));
        acquisition.set_limits(env.limits());
        match acquisition.step(now) {
            Step::Ask(request, until) => {
                if acquisition.queue_entry().is_some() {
                    mailbox.get_or_insert_with(|| {
                        servers.inbox().mailboxes.register(id, &keys.lock, token.clone())
                    });
                }
                (call.requests, call.asked_at, call.is_asking) = (call.requests + 1, now, true);
                claim.arm(acquisition.queue_entry(), acquisition.longest_lease());
                claim.set_first_entry(acquisition.first_entry());
                let response = claim.ask(request, until).await;
                call.is_asking = false;
                let (connection, now) = (response.connection, env.now());
                // In a moving slot a pause comes as a fault. A quorum reports its pauses itself.
                if let Err(fault) = &response.reply
                    && fault.pause_left().is_some()
                    && !servers.is_quorum()
                {
                    pause::report(servers.node(keys).env(), None, fault.clone());
                }
                paused = match response.reply.as_ref().map(AcquireReply::parse) {
                    Ok(Ok(AcquireReply::Busy(BusyReply { pause_left: Some(left), .. }))) => {
                        Some(Box::new(pause::met(&servers.node(keys), Some(keys), left)))
                    }
                    _ => None,
                };
                if response.reply.is_ok() {
                    call.faults.answered();
                }
                acquisition.on_response(now, response);
                if acquisition.misses_messages() {
                    servers.node(keys).warn_of_polling(&keys.lock);
                }
                match &paused {
                    Some(paused) => call.faults.store(Some(paused)),
                    None => call.faults.record(acquisition.last_fault()),
                }
                if let Some(left) = acquisition.pause_left(now)
                    && !std::mem::replace(&mut has_reported_pause, true)
                {
                    let (key, label) = (keys.lock.clone(), settings.label.clone());
                    env.report(Event { key, label, kind: EventKind::WaitsForPause { left } });
                }
                if let Some(mailbox) = &mailbox {
                    mailbox.relies_on(connection);
                    // The waiter may get no message if the connection closed before `relies_on` or
                    // lacks our subscription, so treat both as a disconnect.
                    if let Some(connection) = connection
                        && !servers.reaches(keys, connection, acquisition.listens())
                    {
                        acquisition.disconnected(env.now());
                    }
                }
            }
            Step::Subscribe(deadline) => {
                if let Some(mailbox) = &mailbox {
                    // The old connection may have closed, so unbind the mailbox. An unbound mailbox
                    // is woken when the primary changes.
                    mailbox.relies_on(None);
                }
                let outcome = within(env, deadline.until, Box::pin(servers.subscribe(keys))).await;
                let silent = || {
                    let node = servers.node(keys);
                    let connection = node.current(Lane::Callers);
                    connection.iter().for_each(|it| node.suspect(it, now, Duration::MAX));
                    Err(Fault::unknown("no reply to SUBSCRIBE in time"))
                };
                acquisition.subscribed(now, env.now(), outcome.unwrap_or_else(silent));
                call.faults.record(acquisition.last_fault());
            }
            Step::Wait(until) => match mail(env, mailbox.as_ref(), until, |waker| {
                call.leader.as_ref().and_then(|it| it.newest_follower(Some(waker)))
                    > newest_follower
            })
            .await
            {
                Some(Mail::Message(message)) => {
                    if !servers.trusts_pushes(keys, message.connection) {
                        acquisition.distrust_pushed_grants();
                    }
                    acquisition.pushed(env.now(), &message);
                }
                Some(Mail::Disconnected) => acquisition.disconnected(env.now()),
                None => {}
            },
            Step::Granted(granted) => {
                let hold_until = settings.max_hold.map(|longest| now + longest);
                let mut state = LeaseState::new(granted.end, settings.expiry, hold_until)
                    .with_reply_validity(servers.reply_validity(), granted.deadline);
                if !settings.renew {
                    state = state.without_renewal();
                }
                if servers.replaces_leases(keys) {
                    state.may_be_shortened(now, settings.expiry, claim.doubt());
                }
                let fence = granted.fence;
                let lease = Lease::new(keys.clone(), token, settings.label.clone(), fence, state);
                let held = HeldLock::new(claim, mailbox, lease, now);
                let (waited, requests) = (started.until(now), acquisition.requests());
                env.report(held.lease().event(EventKind::Acquired { waited, requests, fence }));
                return Ok(held);
            }
            Step::Failed(Failure::Unavailable(fault)) if fault.pause_left().is_some() => {
                return Err(Failure::Unavailable(paused.map_or(fault, |it| *it)));
            }
            Step::Failed(computed @ Failure::Computed(_)) => {
                // The script that returned the result has released the lock and the queue entry.
                claim.finish();
                return Err(computed);
            }
            Step::Failed(Failure::Busy) => {
                claim.refused();
                return Err(Failure::Busy);
            }
            Step::Failed(failure) => return Err(failure),
        }
    }
}

/// Waits for mail. `None` at `until`, or once `is_interrupted` says so.
async fn mail<E: Env>(
    env: &E,
    mailbox: Option<&MailboxGuard>,
    until: Instant,
    is_interrupted: impl Fn(&Waker) -> bool,
) -> Option<Mail> {
    match mailbox {
        Some(mailbox) => {
            env.waits_for(mailbox.connection());
            let next = poll_fn(|cx| match mailbox.poll(cx) {
                Poll::Pending if is_interrupted(cx.waker()) => Poll::Ready(None),
                polled => polled.map(Some),
            });
            within(env, until, next).await.flatten()
        }
        None => {
            env.sleep_until(until).await;
            None
        }
    }
}

#[cfg(test)]
mod tests;
