//! Acquiring: the loop around [`Acquisition`].

mod fault_reporter;

use super::holding::claim::Claim;
use super::quorum::waiting::Waiter;
use super::waiting::local_queue::ReleaseNotice;
use super::waiting::mailboxes::{Mail, MailboxGuard};
use super::{Env, Event, EventKind, HeldLock, Lease, Route, Servers, within};
use crate::machine::{Acquisition, Failure, Jitter, LeaseState, Requester, Step};
use crate::protocol::{Fault, LockKeys};
use crate::{Instant, Settings};
use fault_reporter::FaultReporter;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

/// Why there is no guard.
#[derive(Clone, Debug)]
pub enum NotAcquired {
    /// Someone else had the lock all the time.
    Busy {
        /// How long the acquisition waited.
        waited: Duration,
    },
    /// The server gave no answer, or refuses.
    Fault(Fault),
}

/// Acquires, waiting for as long as the settings say.
///
/// # Errors
/// [`NotAcquired`], and then nothing is left behind.
///
/// # Cancel safety
/// Dropped at any point, it releases the lock and the place in the queue that it may have.
pub fn acquire<E: Env>(
    servers: Arc<Servers<E>>,
    settings: &Settings,
    keys: Arc<LockKeys>,
    token: Arc<str>,
) -> impl Future<Output = Result<HeldLock<E>, NotAcquired>> {
    acquire_from(None, servers, settings, keys, token)
}

/// Takes over the lock that stands under the owner token `giver`, which then is nobody's.
///
/// # Errors
/// [`NotAcquired`]. A lock that was not taken over still stands: another try may do so.
pub async fn adopt<E: Env>(
    servers: Arc<Servers<E>>,
    settings: &Settings,
    keys: Arc<LockKeys>,
    giver: Arc<str>,
    token: Arc<str>,
) -> Result<HeldLock<E>, NotAcquired> {
    let settings = Settings { block_time: Duration::ZERO, ..settings.clone() };
    acquire_from(Some(giver), servers, &settings, keys, token).await
}

async fn acquire_from<E: Env>(
    giver: Option<Arc<str>>,
    servers: Arc<Servers<E>>,
    settings: &Settings,
    keys: Arc<LockKeys>,
    token: Arc<str>,
) -> Result<HeldLock<E>, NotAcquired> {
    let env = servers.env();
    let started = env.now();
    let mut trouble = FaultReporter::new(&servers, keys.clone(), settings.label.clone());
    let outcome = match servers.is_quorum() {
        false => acquire_once(giver, &servers, settings, &keys, token, started, &mut trouble).await,
        // In a box: every caller's future has room for what is awaited here.
        true => {
            let vote =
                acquire_by_vote(giver, &servers, settings, &keys, token, started, &mut trouble);
            Box::pin(vote).await
        }
    };
    drop(trouble);
    outcome.map_err(|failure| {
        let waited = started.until(env.now());
        let (what, failure) = match failure {
            Failure::Busy => (EventKind::Busy { waited }, NotAcquired::Busy { waited }),
            Failure::Unavailable(fault) | Failure::Hopeless(fault) => {
                (EventKind::Unavailable(fault.clone()), NotAcquired::Fault(fault))
            }
        };
        env.report(Event { key: keys.lock.clone(), label: settings.label.clone(), what });
        failure
    })
}

/// Several servers: tries in rounds. Each has an owner token of its own, so that giving back what a
/// minority granted in one round cannot harm the next.
async fn acquire_by_vote<E: Env>(
    giver: Option<Arc<str>>,
    servers: &Arc<Servers<E>>,
    settings: &Settings,
    keys: &Arc<LockKeys>,
    token: Arc<str>,
    started: Instant,
    trouble: &mut FaultReporter<'_, E>,
) -> Result<HeldLock<E>, Failure> {
    let give_up = started + settings.block_time;
    let (mailboxes, lines) = (&servers.inbox().mailboxes, &servers.inbox().local_queues);
    let channel = servers.release_channel();
    let join = || {
        let (id, random) = (mailboxes.new_id(), Jitter::new(&token, started.0));
        Waiter::new(lines.join(&keys.lock, id), settings, random)
    };
    // An arrival does not overtake the waiters of its process, nor those that have just heard that
    // it released the lock.
    let waits = !settings.block_time.is_zero();
    let is_behind = waits && lines.has(&keys.lock);
    let takes_again = waits && !is_behind && channel.has_remote_waiters(keys).await;
    let mut has_to_wait = is_behind || takes_again;
    // In line before the first request: the lock may be released while that is on its way.
    let mut waiter = waits.then(join);
    if takes_again {
        lines.tell(&keys.lock, ReleaseNotice::MayBeFree);
    }
    for round in 1u32.. {
        if let Some(waiter) = waiter.as_mut().filter(|_| has_to_wait) {
            channel.wait_for_release(keys, waiter, give_up).await;
        }
        let token = if round == 1 { token.clone() } else { format!("{token}.{round}").into() };
        let once = Settings { block_time: Duration::ZERO, ..settings.clone() };
        match acquire_once(giver.clone(), servers, &once, keys, token, started, trouble).await {
            Err(Failure::Busy) if servers.env().now() < give_up => trouble.note(None),
            Err(Failure::Unavailable(fault)) if servers.env().now() < give_up => {
                trouble.note(Some(&fault));
            }
            Ok(held) => {
                if has_to_wait {
                    channel.announce_grant(keys, settings.expiry);
                }
                waiter.into_iter().for_each(|waiter| waiter.place.served());
                return Ok(held);
            }
            Err(failure) => return Err(failure),
        }
        has_to_wait = true;
    }
    Err(Failure::Busy)
}

async fn acquire_once<E: Env>(
    giver: Option<Arc<str>>,
    servers: &Arc<Servers<E>>,
    settings: &Settings,
    keys: &Arc<LockKeys>,
    token: Arc<str>,
    started: Instant,
    trouble: &mut FaultReporter<'_, E>,
) -> Result<HeldLock<E>, Failure> {
    let env = servers.env();
    let id = servers.inbox().mailboxes.new_id();
    let label = settings.label.clone();
    let requester = Requester { keys: keys.clone(), token: token.clone(), label, id, giver };
    let channel = servers.standing_channel(keys);
    let mut acquisition = Acquisition::new(requester, settings, started, channel);
    if servers.needs_acknowledgement() {
        acquisition.ask_after_messages();
    }
    if let [Route::Cluster(_)] = servers.voters() {
        acquisition.check_for_failovers();
    }
    let mut mailbox: Option<MailboxGuard> = None;
    let mut claim = Claim::new(servers.clone(), keys.clone(), token.clone());
    let mut has_told = false;
    loop {
        let now = env.now();
        match acquisition.step(now) {
            Step::Ask(request, until) => {
                let entry = acquisition.queue_entry();
                if entry.is_some() {
                    mailbox
                        .get_or_insert_with(|| servers.inbox().mailboxes.register(id, &keys.lock));
                }
                claim.arm(entry, acquisition.longest_lease());
                let answered = claim.ask(request, until).await;
                let (connection, now) = (answered.connection, env.now());
                acquisition.answered(now, answered);
                trouble.note(acquisition.trouble());
                if let Some(left) = acquisition.settles(now)
                    && !std::mem::replace(&mut has_told, true)
                {
                    let (key, label) = (keys.lock.clone(), settings.label.clone());
                    env.report(Event { key, label, what: EventKind::Settling { left } });
                }
                if let Some(mailbox) = &mailbox {
                    mailbox.relies_on(connection);
                    // It may have ended before the mailbox knew of it, or be another one than that
                    // with our messages.
                    if let Some(connection) = connection
                        && !servers.reaches(keys, connection, acquisition.listens())
                    {
                        acquisition.disconnected(env.now());
                    }
                }
            }
            Step::Subscribe(until) => {
                if let Some(mailbox) = &mailbox {
                    // The connection may have ended. Who relies on none hears of a new primary.
                    mailbox.relies_on(None);
                }
                let outcome = within(env, until, Box::pin(servers.subscribe(keys))).await;
                let silent = || Err(Fault::unknown("no reply to SUBSCRIBE in time"));
                acquisition.subscribed(now, env.now(), outcome.unwrap_or_else(silent));
                trouble.note(acquisition.trouble());
            }
            Step::Wait(until) => match mail(env, mailbox.as_ref(), until).await {
                Some(Mail::Message(message)) => acquisition.pushed(env.now(), &message),
                Some(Mail::Disconnected) => acquisition.disconnected(env.now()),
                None => {}
            },
            Step::Granted(granted) => {
                let hold_until = settings.max_hold.map(|longest| now + longest);
                let mut state = LeaseState::new(granted.deadline, settings.expiry, hold_until);
                if !settings.renew {
                    state = state.without_renewal();
                }
                if servers.replaces_leases(keys) {
                    state.may_be_cut(now, settings.expiry, claim.doubt());
                }
                let fence = granted.fence;
                let lease = Lease::new(keys.clone(), token, settings.label.clone(), fence, state);
                let held = HeldLock::new(claim, mailbox, lease, now);
                let (waited, requests) = (started.until(now), acquisition.requests());
                env.report(held.lease().event(EventKind::Acquired { waited, requests, fence }));
                return Ok(held);
            }
            Step::Failed(failure) => return Err(failure),
        }
    }
}

/// The next mail, or `None` at `until`.
async fn mail<E: Env>(env: &E, mailbox: Option<&MailboxGuard>, until: Instant) -> Option<Mail> {
    match mailbox {
        Some(mailbox) => {
            env.waits_for(mailbox.connection());
            within(env, until, poll_fn(|cx| mailbox.poll(cx))).await
        }
        None => {
            env.sleep_until(until).await;
            None
        }
    }
}

#[cfg(test)]
#[path = "acquire_tests.rs"]
mod tests;
