//! Delivers messages to the waiter that they are for.

use crate::engine::holding::background::Background;
use crate::engine::quorum::local_queue::{LocalQueues, ReleaseNotice};
use crate::engine::sync::{lock, wake};
use crate::machine::{Message, PendingRelease};
use crate::protocol::{Key, LockKeys, Push, slot_of};
use crate::{ConnectionId, Instant};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

/// What a waiter may find in its mailbox.
#[derive(Clone, Debug)]
pub enum Mail {
    /// A grant or a hint.
    Message(Message),
    /// The connection that it relies on has ended.
    Disconnected,
}

/// One waiter's mailbox: the newest message on its lock, and whether its connection ended.
struct Mailbox {
    key: Key,
    contents: Mutex<Contents>,
}

#[derive(Default)]
struct Contents {
    message: Option<Message>,
    disconnected: bool,
    /// The connection of the last reply.
    relies_on: Option<ConnectionId>,
    waker: Option<Waker>,
}

impl Contents {
    fn wake(&mut self) -> Option<Waker> {
        self.waker.take()
    }
}

impl Mailbox {
    fn put(&self, message: Message) {
        let mut contents = lock(&self.contents);
        let has_grant = contents.message.as_ref().is_some_and(|it| !it.push.is_hint());
        if message.push.is_hint() && has_grant {
            return;
        }
        contents.message = Some(message);
        let waker = contents.wake();
        drop(contents);
        waker.into_iter().for_each(wake);
    }

    fn disconnect(&self, connection: Option<ConnectionId>) {
        let mut contents = lock(&self.contents);
        if contents.relies_on != connection {
            return;
        }
        contents.disconnected = true;
        let waker = contents.wake();
        drop(contents);
        waker.into_iter().for_each(wake);
    }
}

/// The mailboxes of all waiters of one mutex, by the waiter's id.
#[derive(Default)]
pub struct Mailboxes {
    /// Ordered, so that waiters wake in a defined order (the simulation must be reproducible).
    boxes: Mutex<BTreeMap<u64, Arc<Mailbox>>>,
    last_id: AtomicU64,
}

impl Mailboxes {
    /// An id that no other waiter has.
    pub fn new_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Opens the mailbox of a waiter for a lock.
    pub fn register(self: &Arc<Self>, id: u64, key: &Key) -> MailboxGuard {
        let mailbox = Arc::new(Mailbox { key: key.clone(), contents: Mutex::default() });
        lock(&self.boxes).insert(id, mailbox.clone());
        MailboxGuard { mailboxes: self.clone(), id, mailbox }
    }

    /// Hands a message over; gives it back where nobody waits for it.
    fn deliver(&self, message: Message) -> Option<Message> {
        if message.push.is_for_all() {
            let is_waiting = |it: &&Arc<Mailbox>| it.key.as_bytes() == message.push.lock;
            self.all().iter().filter(is_waiting).for_each(|it| it.put(message.clone()));
            return None;
        }
        let Some(mailbox) = lock(&self.boxes).get(&message.push.id).cloned() else {
            return Some(message);
        };
        mailbox.put(message);
        None
    }

    fn all(&self) -> Vec<Arc<Mailbox>> {
        lock(&self.boxes).values().cloned().collect()
    }
}

/// A waiter's mailbox; closed when dropped.
pub struct MailboxGuard {
    mailboxes: Arc<Mailboxes>,
    id: u64,
    mailbox: Arc<Mailbox>,
}

impl MailboxGuard {
    /// The last reply came over this connection: the waiter is to know when that ends.
    pub fn relies_on(&self, connection: Option<ConnectionId>) {
        lock(&self.mailbox.contents).relies_on = connection;
    }

    /// The connection that the waiter relies on.
    pub(crate) fn connection(&self) -> Option<ConnectionId> {
        lock(&self.mailbox.contents).relies_on
    }

    /// The next mail.
    pub fn poll(&self, cx: &mut Context<'_>) -> Poll<Mail> {
        let mut contents = lock(&self.mailbox.contents);
        // First: a message may have come over the new connection.
        if std::mem::take(&mut contents.disconnected) {
            return Poll::Ready(Mail::Disconnected);
        }
        if let Some(message) = contents.message.take() {
            return Poll::Ready(Mail::Message(message));
        }
        contents.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for MailboxGuard {
    fn drop(&mut self) {
        lock(&self.mailboxes.boxes).remove(&self.id);
    }
}

/// What the connections of a mutex report to.
#[derive(Default)]
pub struct Inbox {
    /// The waiters.
    pub mailboxes: Arc<Mailboxes>,
    /// Those of a quorum.
    pub(crate) lines: Arc<LocalQueues>,
    /// Renewals and late releases.
    pub background: Arc<Background>,
}

impl Inbox {
    /// Whether nobody waits.
    pub fn is_empty(&self) -> bool {
        lock(&self.mailboxes.boxes).is_empty() && self.lines.is_empty()
    }

    /// A message was read. A grant for a waiter that has gone is given back, so that the next one
    /// gets it.
    pub fn message(&self, received: Instant, connection: ConnectionId, push: Push) {
        if push.is_for_all() {
            let news =
                if push.expiry.is_zero() { ReleaseNotice::MayBeFree } else { ReleaseNotice::Taken };
            self.lines.tell(&Key::new(&push.lock), news);
        }
        let Some(unclaimed) = self.mailboxes.deliver(Message { received, connection, push }) else {
            return;
        };
        let Push { token, lock, expiry, .. } = unclaimed.push;
        if unclaimed.push.fence.0 == 0 {
            return;
        }
        if let Ok(keys) = LockKeys::of(&lock) {
            let pending = PendingRelease::new(keys.into(), token.into(), received + expiry);
            self.background.give_back(pending, received);
        }
    }

    /// A connection has ended: its waiters ask again, and every lease is renewed now, so that a
    /// loss is noticed early. `None` wakes the waiters that have no connection.
    pub fn closed(&self, connection: Option<ConnectionId>) {
        self.mailboxes.all().iter().for_each(|mailbox| mailbox.disconnect(connection));
        self.lines.closed(connection);
        self.background.renew_now(|_| true);
    }

    /// The server has ended a subscription, because the slot of the channel has moved: its waiters
    /// ask again and its leases are renewed, and so both learn where.
    pub fn unsubscribed(&self, connection: ConnectionId, channel: &[u8]) {
        let slot = slot_of(channel);
        let mailboxes = self.mailboxes.all();
        let of_slot = mailboxes.iter().filter(|it| slot_of(it.key.as_bytes()) == slot);
        of_slot.for_each(|mailbox| mailbox.disconnect(Some(connection)));
        self.background.renew_now(|lease| lease.keys.slot() == slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fence;
    use std::time::Duration;

    fn push(id: u64, fence: u64) -> Push {
        let (token, lock) = ("token".to_owned(), b"key".to_vec());
        Push { id, granted_us: 1, fence: Fence(fence), expiry: Duration::ZERO, token, lock }
    }

    fn register(inbox: &Inbox, id: u64) -> MailboxGuard {
        inbox.mailboxes.register(id, &Key::new(b"key"))
    }

    fn look(place: &MailboxGuard) -> Poll<Mail> {
        place.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn end_of_the_connection_is_told_before_a_message() {
        let inbox = Inbox::default();
        let (one, other) = (register(&inbox, 1), register(&inbox, 2));
        one.relies_on(Some(ConnectionId(7)));
        other.relies_on(Some(ConnectionId(8)));
        inbox.message(Instant(0), ConnectionId(9), push(1, 9));
        inbox.closed(Some(ConnectionId(7)));
        assert!(matches!(look(&one), Poll::Ready(Mail::Disconnected)));
        assert!(matches!(look(&one), Poll::Ready(Mail::Message(_))));
        assert!(look(&one).is_pending());
        assert!(look(&other).is_pending(), "it relies on another connection");
    }

    #[test]
    fn hint_for_all_reaches_everybody_and_replaces_no_grant() {
        let inbox = Inbox::default();
        let (granted, other) = (register(&inbox, 1), register(&inbox, 2));
        inbox.message(Instant(0), ConnectionId(1), push(1, 9));
        inbox.message(Instant(0), ConnectionId(1), push(0, 0));
        let Poll::Ready(Mail::Message(kept)) = look(&granted) else { panic!() };
        assert_eq!(kept.push.fence, Fence(9));
        assert!(matches!(look(&other), Poll::Ready(Mail::Message(_))));
    }

    /// All waiters asked again for each slot that moved.
    #[test]
    fn end_of_a_subscription_is_told_to_the_waiters_of_its_slot() {
        let inbox = Inbox::default();
        let keys = ["{a}:1", "{a}:2", "{b}"].map(|key| LockKeys::of(key.as_bytes()).unwrap());
        let waiters = [0, 1, 2].map(|at| inbox.mailboxes.register(at as u64 + 1, &keys[at].lock));
        waiters.iter().for_each(|waiter| waiter.relies_on(Some(ConnectionId(7))));
        inbox.unsubscribed(ConnectionId(7), keys[0].sharded_channel("process").as_bytes());
        assert_eq!([true, true, false], waiters.each_ref().map(|it| look(it).is_ready()));
    }

    /// A mailbox has room for one message.
    #[test]
    fn hint_for_another_lock_replaces_no_message() {
        let inbox = Inbox::default();
        let waiter = register(&inbox, 1);
        inbox.message(Instant(0), ConnectionId(1), push(0, 0));
        inbox.message(Instant(0), ConnectionId(1), Push { lock: b"other".to_vec(), ..push(0, 0) });
        let Poll::Ready(Mail::Message(kept)) = look(&waiter) else { panic!() };
        assert_eq!(kept.push.lock, b"key");
        assert!(look(&waiter).is_pending());
    }

    #[test]
    fn grant_for_a_waiter_that_has_gone_is_given_back() {
        let inbox = Inbox::default();
        inbox.message(Instant(0), ConnectionId(1), push(1, 0));
        assert!(inbox.background.is_idle(), "a hint grants nothing");
        inbox.message(Instant(0), ConnectionId(1), push(1, 9));
        assert!(!inbox.background.is_idle());
    }
}
