//! Waiting for a lock of a quorum.
//!
//! No server hands it on, so waiters poll. Clients tell each other through all servers when they
//! release a lock, which ends the pause before the next poll, and when a waiter has acquired it,
//! which saves the others from asking.

use crate::engine::waiting::local_queue::{
    FIRST_PAUSE_AFTER_RELEASE, LastRelease, LocalQueues, LocalWaiter, Notice, ReleaseNotice,
};
use crate::engine::{Connection, Env, Lane, Route, within};
use crate::machine::{Jitter, Notified, PendingRelease};
use crate::protocol::{LockKeys, Push};
use crate::{ConnectionId, Instant, Settings};
use std::future::{Future as _, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// Subscriptions last for as long as the process, so all locks share this many channels.
const CHANNELS: u16 = 16;
/// Those that hear of a release at the same time ask within this time, one after the other. Who was
/// not the first one waits for longer the next time, so that few ask at once however many wait; who
/// did not come to ask waits for less.
const SHORTEST_PAUSE_AFTER_RELEASE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE_AFTER_RELEASE: Duration = Duration::from_millis(320);
/// Where they split the votes, each pause after that is this many times as long.
const BACK_OFF: u32 = 4;

fn channel(keys: &LockKeys) -> Arc<str> {
    format!("redismutex:released:{}", keys.slot() % CHANNELS).into()
}

/// A waiter for a lock of a quorum.
pub(crate) struct Waiter {
    pub(crate) place: LocalWaiter,
    /// The longest pause between two polls.
    delay: Duration,
    /// The longest pause before the next poll.
    longest_pause: Duration,
    /// The longest pause after the next release.
    after_release: Duration,
    random: Jitter,
}

impl Waiter {
    pub(crate) fn new(place: LocalWaiter, settings: &Settings, random: Jitter) -> Self {
        let delay = settings.delay();
        let after_release = FIRST_PAUSE_AFTER_RELEASE;
        Self { place, delay, longest_pause: delay, after_release, random }
    }

    /// When to ask without any news. Those behind the first one only ask in case that nobody polls
    /// its future.
    fn next_poll(&mut self, now: Instant) -> Instant {
        let ahead = u32::try_from(self.place.ahead()).unwrap_or(u32::MAX);
        let pause = match ahead {
            0 => self.longest_pause,
            _ => self.delay.saturating_mul(ahead.saturating_mul(2).saturating_add(1)),
        };
        now + self.random.spread(pause)
    }
}

/// The Pub/Sub channel on which the clients of a quorum announce releases and grants. With a single
/// server nothing is announced.
pub(crate) struct ReleaseChannel<'a, E: Env> {
    pub(crate) env: &'a E,
    pub(crate) voters: &'a [Route<E>],
    pub(crate) local: &'a LocalQueues,
}

impl<E: Env> ReleaseChannel<'_, E> {
    /// Tells those that wait for the lock of this release, unless they know or need not know.
    pub(crate) fn announce_pending(&self, pending: &mut PendingRelease) {
        if pending.told == Notified::NotYet {
            pending.told = Notified::Released;
            self.announce_release(&pending.keys);
        }
    }

    /// A lock of a quorum was released: tells those that wait for it. The connections carry this
    /// behind the release.
    pub(crate) fn announce_release(&self, keys: &LockKeys) {
        let told = self.publish(keys, Duration::ZERO);
        if !told.is_empty() {
            self.local.released(&keys.lock, LastRelease { at: self.env.now(), told });
        }
    }

    /// Whether this process has just released the lock, and others may be waiting for it: they hear
    /// of it only now.
    pub(crate) async fn has_remote_waiters(&self, keys: &LockKeys) -> bool {
        let Some(last) = self.local.last_release(&keys.lock) else { return false };
        if !last.is_recent(self.env.now()) {
            return false;
        }
        let (until, mut told) = (last.at + FIRST_PAUSE_AFTER_RELEASE, last.told);
        let (majority, mut answered) = (told.len() / 2 + 1, 0);
        // Each waiter listens at one server. The replies come right behind those to the release,
        // and a server that is silent is not waited for.
        let others_hear = poll_fn(|cx| {
            let mut index = 0;
            while index < told.len() {
                let Poll::Ready((reply, _)) = Pin::new(&mut told[index].reply).poll(cx) else {
                    index += 1;
                    continue;
                };
                let heard = reply.ok().and_then(|reply| reply.count()).unwrap_or(0);
                if heard > u64::from(told.swap_remove(index).is_heard_here) {
                    return Poll::Ready(true);
                }
                answered += 1;
            }
            if answered >= majority { Poll::Ready(false) } else { Poll::Pending }
        });
        self.env.waits_for(None);
        within(self.env, until, others_hear).await.unwrap_or(false)
    }

    /// A waiter has acquired a lock of a quorum, for a lease of this length: tells the others.
    pub(crate) fn announce_grant(&self, keys: &LockKeys, expiry: Duration) {
        self.publish(keys, expiry);
    }

    fn publish(&self, keys: &LockKeys, left: Duration) -> Vec<Notice> {
        if self.voters.len() == 1 {
            return Vec::new();
        }
        let message = Push::hint_for_all(keys, left);
        let channel = channel(keys);
        let words = [vec![b"PUBLISH".to_vec(), channel.as_bytes().to_vec(), message]];
        let open = self.voters.iter().filter_map(|it| it.node(keys).current(Lane::Callers));
        let told = open.filter_map(|connection| {
            let reply = connection.send(&words).pop()?;
            let is_heard_here = connection.is_subscribed(&channel);
            Some(Notice { is_heard_here, reply })
        });
        told.collect()
    }

    /// Pauses until the lock may be free, or until `give_up`.
    pub(crate) async fn wait_for_release(
        &self,
        keys: &LockKeys,
        waiter: &mut Waiter,
        give_up: Instant,
    ) {
        let env = self.env;
        let mut until = waiter.next_poll(env.now()).min(give_up);
        waiter.longest_pause = (waiter.longest_pause * BACK_OFF).min(waiter.delay);
        let mut was_released = false;
        waiter.place.relies_on(None);
        loop {
            if waiter.place.source().is_none() {
                let source = within(env, until, self.subscribe(keys)).await;
                let (source, is_new) = source.unwrap_or_default();
                waiter.place.relies_on(source);
                if is_new && (source.is_some() || waiter.place.ahead() == 0) {
                    // The lock may have been released since it was asked for.
                    until = until.min(env.now() + waiter.random.spread(waiter.after_release));
                }
            }
            env.waits_for(waiter.place.source());
            let news = within(env, until, poll_fn(|cx| waiter.place.poll(cx))).await;
            let now = env.now();
            match news {
                None => {
                    if was_released {
                        let longest = LONGEST_PAUSE_AFTER_RELEASE.min(waiter.delay);
                        waiter.after_release = (waiter.after_release * 2).min(longest);
                    }
                    return;
                }
                Some(ReleaseNotice::MayBeFree) => {
                    was_released = true;
                    waiter.longest_pause = (waiter.after_release * BACK_OFF).min(waiter.delay);
                    until = until.min(now + waiter.random.spread(waiter.after_release));
                }
                Some(ReleaseNotice::Taken) => {
                    if std::mem::take(&mut was_released) {
                        let shorter = waiter.after_release * 3 / 4;
                        waiter.after_release = shorter.max(SHORTEST_PAUSE_AFTER_RELEASE);
                    }
                    waiter.longest_pause = waiter.delay;
                    until = waiter.next_poll(now).min(give_up);
                }
            }
        }
    }

    /// Subscribes at one server: its connection, and whether nobody had before. `None`: none takes a
    /// subscription, or none is connected yet, which is new, too.
    async fn subscribe(&self, keys: &LockKeys) -> (Option<ConnectionId>, bool) {
        let (channel, mut is_connected) = (channel(keys), false);
        for route in self.voters {
            let node = route.node(keys);
            is_connected |= node.current(Lane::Callers).is_some();
            let stood = node.current(Lane::Callers).is_some_and(|it| it.is_subscribed(&channel));
            if !stood && node.current(Lane::Callers).is_some() {
                drop(node.subscribe(&keys.lock, channel.clone()).await);
            }
            let connection = node.current(Lane::Callers).filter(|it| it.is_subscribed(&channel));
            if let Some(connection) = connection {
                return (Some(connection.id()), !stood);
            }
        }
        (None, !is_connected)
    }
}
