//! Waiting for a lock of a quorum.
//!
//! A quorum has no hand-off, so waiters poll. Clients publish two notices on all servers: a
//! release, so that waiters poll sooner, and a grant to a waiter, so that the other waiters can
//! skip their request.

use crate::engine::connection::{Connection, Lane};
use crate::engine::env::Env;
use crate::engine::timeout::within;
use crate::engine::transport::route::Route;
use crate::engine::waiting::local_queue::{
    FIRST_SLEEP_AFTER_RELEASE, LastRelease, LocalQueues, LocalWaiter, PendingPublish, ReleaseNotice,
};
use crate::machine::{Announcement, Jitter, PendingRelease};
use crate::protocol::{LockKeys, Push};
use crate::{ConnectionId, Instant, Settings};
use std::future::{Future as _, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// All locks share this many channels: subscriptions never end, so one per lock would pile up.
const CHANNELS: u16 = 16;
/// The bounds of `after_release`, the longest random sleep between a release and the next request.
/// The sleep grows if that request loses, and shrinks if the lock is taken before it is sent.
const SHORTEST_SLEEP_AFTER_RELEASE: Duration = Duration::from_millis(2);
const LONGEST_SLEEP_AFTER_RELEASE: Duration = Duration::from_millis(320);
const LONGEST_SLEEP_AFTER_FAULT: Duration = Duration::from_millis(500);
/// The factor by which the sleep between polls grows after a release, until it reaches `delay`.
const BACK_OFF: u32 = 4;

fn channel(keys: &LockKeys) -> Arc<str> {
    format!("redismutex:released:{}", keys.slot() % CHANNELS).into()
}

/// A waiter for a lock of a quorum: its place in the local queue, and the timing of its polls.
pub(crate) struct QuorumWaiter {
    pub(crate) position: LocalWaiter,
    /// The configured limit of `longest_sleep`.
    delay: Duration,
    /// The longest sleep before the first waiter's next poll. Shorter after a release or a fault.
    longest_sleep: Duration,
    after_release: Duration,
    random: Jitter,
}

impl QuorumWaiter {
    pub(crate) fn new(position: LocalWaiter, settings: &Settings, random: Jitter) -> Self {
        let delay = settings.delay();
        let after_release = FIRST_SLEEP_AFTER_RELEASE;
        Self { position, delay, longest_sleep: delay, after_release, random }
    }

    /// Polls more often, because no message announces the end of an outage or a failover pause.
    pub(crate) fn on_fault(&mut self) {
        self.longest_sleep = self.longest_sleep.min(LONGEST_SLEEP_AFTER_FAULT);
    }

    /// When to poll if no notice arrives. Waiters behind the first one still poll, though rarely,
    /// because the first one's future may have stalled.
    fn next_poll(&mut self, now: Instant) -> Instant {
        let ahead = u32::try_from(self.position.ahead()).unwrap_or(u32::MAX);
        let sleep = match ahead {
            0 => self.longest_sleep,
            _ => self.delay.saturating_mul(ahead.saturating_mul(2).saturating_add(1)),
        };
        now + self.random.spread(sleep)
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
    pub(crate) fn announce_pending(&self, pending: &mut PendingRelease) {
        if pending.announcement == Announcement::Pending {
            pending.announcement = Announcement::Published;
            self.announce_release(&pending.keys);
        }
    }

    /// Publishes a release. PUBLISH uses the same connections, so it runs after the release.
    pub(crate) fn announce_release(&self, keys: &LockKeys) {
        let publishes = self.publish(keys, Duration::ZERO);
        if !publishes.is_empty() {
            self.local.released(&keys.lock, LastRelease { at: self.env.now(), publishes });
        }
    }

    /// Whether this process has just released the lock and other processes are subscribed. If so,
    /// their waiters need time to react.
    pub(crate) async fn has_remote_waiters(&self, keys: &LockKeys) -> bool {
        let Some(last) = self.local.last_release(&keys.lock) else { return false };
        if !last.is_recent(self.env.now()) {
            return false;
        }
        let until = last.at + FIRST_SLEEP_AFTER_RELEASE;
        let mut publishes = last.publishes;
        let majority = crate::quorum::majority(publishes.len());
        let mut replies = 0;
        // The release was sent just before, so a majority of these replies arrives soon.
        let has_others = poll_fn(|cx| {
            let mut index = 0;
            while index < publishes.len() {
                let Poll::Ready((reply, _)) = Pin::new(&mut publishes[index].reply).poll(cx) else {
                    index += 1;
                    continue;
                };
                let subscribers = reply.ok().and_then(|reply| reply.count()).unwrap_or(0);
                if subscribers > u64::from(publishes.swap_remove(index).is_subscribed) {
                    return Poll::Ready(true);
                }
                replies += 1;
            }
            if replies >= majority { Poll::Ready(false) } else { Poll::Pending }
        });
        self.env.waits_for(None);
        within(self.env, until, has_others).await.unwrap_or(false)
    }

    pub(crate) fn announce_grant(&self, keys: &LockKeys, expiry: Duration) {
        self.publish(keys, expiry);
    }

    fn publish(&self, keys: &LockKeys, left: Duration) -> Vec<PendingPublish> {
        if self.voters.len() == 1 {
            return Vec::new();
        }
        let message = Push::hint_for_all(keys, left);
        let channel = channel(keys);
        let commands = [vec![b"PUBLISH".to_vec(), channel.as_bytes().to_vec(), message]];
        let open = self.voters.iter().filter_map(|it| it.node(keys).current(Lane::Callers));
        let publishes = open.filter_map(|connection| {
            let reply = connection.send(&commands).pop()?;
            let is_subscribed = connection.is_subscribed(&channel);
            Some(PendingPublish { is_subscribed, reply })
        });
        publishes.collect()
    }

    /// Sleeps until the waiter's next poll is due, or until `timeout_at`. A release notice brings
    /// the poll forward; a notice that another waiter took the lock puts it off again.
    pub(crate) async fn wait_for_release(
        &self,
        keys: &LockKeys,
        waiter: &mut QuorumWaiter,
        timeout_at: Instant,
    ) {
        let env = self.env;
        let mut until = waiter.next_poll(env.now()).min(timeout_at);
        waiter.longest_sleep = (waiter.longest_sleep * BACK_OFF).min(waiter.delay);
        let mut was_released = false;
        waiter.position.relies_on(None);
        loop {
            if waiter.position.source().is_none() {
                let source = within(env, until, self.subscribe(keys)).await;
                let (source, is_new) = source.unwrap_or_default();
                waiter.position.relies_on(source);
                if is_new && (source.is_some() || waiter.position.ahead() == 0) {
                    // A release before the subscription would have been missed, so poll soon.
                    until = until.min(env.now() + waiter.random.spread(waiter.after_release));
                }
            }
            env.waits_for(waiter.position.source());
            let notice = within(env, until, poll_fn(|cx| waiter.position.poll(cx))).await;
            let now = env.now();
            match notice {
                None => {
                    if was_released {
                        let longest = LONGEST_SLEEP_AFTER_RELEASE.min(waiter.delay);
                        waiter.after_release = (waiter.after_release * 2).min(longest);
                    }
                    return;
                }
                Some(ReleaseNotice::MayBeFree) => {
                    was_released = true;
                    waiter.longest_sleep = (waiter.after_release * BACK_OFF).min(waiter.delay);
                    until = until.min(now + waiter.random.spread(waiter.after_release));
                }
                Some(ReleaseNotice::Taken) => {
                    if std::mem::take(&mut was_released) {
                        let shorter = waiter.after_release * 3 / 4;
                        waiter.after_release = shorter.max(SHORTEST_SLEEP_AFTER_RELEASE);
                    }
                    waiter.longest_sleep = waiter.delay;
                    until = waiter.next_poll(now).min(timeout_at);
                }
            }
        }
    }

    /// Subscribes on one server. Returns the connection, if any, and whether a release may have
    /// been missed: the subscription is new, or no server is connected yet.
    async fn subscribe(&self, keys: &LockKeys) -> (Option<ConnectionId>, bool) {
        let channel = channel(keys);
        let mut is_connected = false;
        for route in self.voters {
            let node = route.node(keys);
            is_connected |= node.current(Lane::Callers).is_some();
            let was_subscribed =
                node.current(Lane::Callers).is_some_and(|it| it.is_subscribed(&channel));
            if !was_subscribed && node.current(Lane::Callers).is_some() {
                drop(node.subscribe(&keys.lock, channel.clone()).await);
            }
            let connection = node.current(Lane::Callers).filter(|it| it.is_subscribed(&channel));
            if let Some(connection) = connection {
                return (Some(connection.id()), !was_subscribed);
            }
        }
        (None, !is_connected)
    }
}
