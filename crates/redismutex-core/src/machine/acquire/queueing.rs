//! The entries that an acquisition has in the lock's queue.

use super::block_time::BlockTime;
use super::{Requester, Subscription};
use crate::protocol::{Delivery, Share, entry_id, entry_with_retention, flight};
use crate::{Instant, Settings};
use std::sync::Arc;
use std::time::Duration;

/// If a waiter's host dies right after queueing, the lock is blocked for at most this long.
const LONGEST_FIRST_ENTRY_LEASE: Duration = Duration::from_secs(60);
/// The block time in a first entry. The server skips the entry a second later.
const FIRST_ENTRY_BLOCK_TIME: Duration = Duration::from_secs(1);

/// A queue entry, as the server stores it.
pub(super) type Entry = Arc<[u8]>;

/// How a waiter learns of a grant.
#[derive(Clone, Debug)]
pub(super) enum WaitMode {
    NotQueued,
    /// In the queue with this entry, and subscribed to Pub/Sub messages.
    Listens(Entry),
    /// Polling, with this queue entry if the server keeps a queue.
    Polls(Option<Entry>),
}

/// The first reply that confirmed a queue entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Enqueued {
    pub(super) at: Instant,
    /// The server's time, which is the waiter's ticket.
    pub(super) server_us: u64,
}

/// The entries for a request to acquire.
pub(super) struct RequestEntries {
    pub(super) entry: Option<Entry>,
    /// The entry that `entry` replaces at its position.
    pub(super) replaced: Option<Entry>,
}

/// A waiter's place in the queue. Call [`wait_as`](Self::wait_as) after each subscription, and
/// [`send`](Self::send) for each request.
#[derive(Debug)]
pub(super) struct Queueing {
    pub(super) mode: WaitMode,
    /// The lease in the entry, which a release grants.
    handed_lease: Duration,
    /// The whole lease, if the first entry asks for it: see [`Settings::hands_expiry_at_first`].
    first_lease: Option<Duration>,
    /// The end of the block time in the entry, after which the server may skip this waiter.
    pub(super) entry_end: Instant,
    /// An earlier entry, which each request replaces. It is the entry with `first_lease`, or after
    /// a pause the entry with the original block time.
    pub(super) first_entry: Option<Entry>,
    /// The entry of the last request that had one.
    sent_entry: Option<Entry>,
    pub(super) enqueued: Option<Enqueued>,
    /// Whether requests go without the entry, which the server has refused. An earlier request may
    /// have stored it, so the clean-up still needs it.
    pub(super) is_given_up: bool,
}

impl Queueing {
    pub(super) fn new(requester: &Requester, settings: &Settings, block_time: &BlockTime) -> Self {
        let expiry = settings.first_lease();
        let handed_lease = settings.handed_lease();
        debug_assert!(handed_lease <= expiry, "a release grants no more than was asked");
        let has_first_entry = settings.hands_expiry_at_first
            && handed_lease < expiry
            && expiry <= LONGEST_FIRST_ENTRY_LEASE
            && can_replace_entry(requester);
        Self {
            mode: WaitMode::NotQueued,
            handed_lease,
            first_lease: has_first_entry.then_some(expiry),
            entry_end: block_time.end(),
            first_entry: None,
            sent_entry: None,
            enqueued: None,
            is_given_up: false,
        }
    }

    pub(super) fn is_unqueued(&self) -> bool {
        matches!(self.mode, WaitMode::NotQueued)
    }

    pub(super) fn listens(&self) -> bool {
        matches!(self.mode, WaitMode::Listens(_))
    }

    pub(super) fn polls(&self) -> bool {
        matches!(self.mode, WaitMode::Polls(_))
    }

    pub(super) fn entry(&self) -> Option<&Entry> {
        match &self.mode {
            WaitMode::Listens(entry) | WaitMode::Polls(Some(entry)) => Some(entry),
            WaitMode::NotQueued | WaitMode::Polls(None) => None,
        }
    }

    /// Makes the waiter poll without an entry.
    pub(super) fn give_up(&mut self) {
        self.is_given_up = true;
        self.mode = WaitMode::Polls(self.entry().cloned());
    }

    /// Whether the server may skip this waiter before its call ends.
    pub(super) fn outlives_entry(&self, block_time: &BlockTime) -> bool {
        self.listens() && block_time.outlasts(self.entry_end)
    }

    /// Makes the entry for `subscription`. The server keeps a polling waiter for `window`.
    pub(super) fn wait_as(
        &mut self,
        subscription: &Subscription,
        requester: &Requester,
        block_time: &BlockTime,
        window: Duration,
    ) {
        let is_sent = self.sent_entry.is_some();
        if !is_sent && let Some(lease) = self.first_lease {
            self.first_entry = match subscription {
                Subscription::Stands(channel) => {
                    let delivery = Delivery::Channel(channel);
                    Some(format_entry(requester, delivery, lease, FIRST_ENTRY_BLOCK_TIME))
                }
                Subscription::Impossible | Subscription::NoQueue => None,
            };
        }
        let may_change = !is_sent || can_replace_entry(requester);
        let is_lengthened = may_change && block_time.outlasts(self.entry_end);
        if is_lengthened {
            self.entry_end = block_time.end();
        }
        let length = block_time.until(self.entry_end);
        let entry = |delivery| format_entry(requester, delivery, self.handed_lease, length);
        self.mode = match subscription {
            Subscription::Stands(channel) => WaitMode::Listens(entry(Delivery::Channel(channel))),
            Subscription::Impossible => WaitMode::Polls(Some(entry(Delivery::Polling(window)))),
            Subscription::NoQueue => WaitMode::Polls(None),
        };
        if is_lengthened && is_sent && self.sent_entry.as_ref() != self.entry() {
            self.first_entry = self.sent_entry.clone();
        }
        debug_assert!(
            self.first_entry.is_none() || can_replace_entry(requester),
            "a script that replaces no entry would leave this waiter in the queue twice"
        );
    }

    /// The entries for the next request.
    pub(super) fn send(&mut self) -> RequestEntries {
        let entries = match self.first_entry.clone() {
            _ if self.is_given_up => RequestEntries { entry: None, replaced: None },
            Some(first) if self.sent_entry.is_none() => {
                RequestEntries { entry: Some(first), replaced: None }
            }
            replaced => RequestEntries { entry: self.entry().cloned(), replaced },
        };
        if entries.entry.is_some() {
            self.sent_entry.clone_from(&entries.entry);
        }
        entries
    }
}

/// Whether the lock's script can replace a queue entry at its position. Only a mutex's can.
pub(super) fn can_replace_entry(requester: &Requester) -> bool {
    let token = &requester.token;
    !flight::is_token(token) && Share::of_token(token).is_none()
}

fn format_entry(
    requester: &Requester,
    delivery: Delivery<'_>,
    lease: Duration,
    block_time: Duration,
) -> Entry {
    let Requester { keys, token, label, id, .. } = requester;
    let id = match delivery {
        Delivery::Channel(_) => entry_id(id.0, block_time),
        // A polling waiter needs no limit: it counts as dead once it misses its window.
        Delivery::Polling(_) => id.0,
    };
    entry_with_retention(keys.fence_retention, lease, delivery, id, token, label).into()
}
