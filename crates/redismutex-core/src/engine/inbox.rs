//! Routes messages and disconnects from the connections to waiters and leases.

use crate::engine::failover_state::eras::{EraTracker, SharedKnowledge};
use crate::engine::failover_state::lease_watch::LeaseWatch;
use crate::engine::failover_state::protection::Protection;
use crate::engine::lease::background::{JobSchedule, LeaseSelection};
use crate::engine::waiting::local_queue::{LocalQueues, ReleaseNotice};
use crate::engine::waiting::mailboxes::Mailboxes;
use crate::machine::{Message, PendingRelease};
use crate::protocol::{Key, LockKeys, Push, slot_of};
use crate::sync::Wakers;
use crate::{ConnectionId, Instant};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Receives the messages and disconnects of all connections of a mutex.
#[derive(Default)]
pub struct Inbox {
    /// The mailboxes of the waiters that have joined a queue on a server.
    pub mailboxes: Arc<Mailboxes>,
    pub(crate) local_queues: Arc<LocalQueues>,
    /// The scheduled renewals and retries of releases.
    pub background: Arc<JobSchedule>,
    /// Wakes the task that runs proofs and questions.
    pub(crate) failover_tasks: Arc<Wakers>,
    /// Set if a server of the mutex pauses after a restart or a failover.
    pub(crate) leases: OnceLock<Arc<LeaseWatch>>,
    /// Stored here because every node of a mutex shares the inbox, including those found later.
    ignores_pauses: AtomicBool,
}

impl Inbox {
    /// Makes all requests skip the era records. Only for the test lock of `redismutex doctor`.
    pub fn ignore_pauses(&self) {
        self.ignores_pauses.store(true, Ordering::Relaxed);
    }

    pub(crate) fn ignores_pauses(&self) -> bool {
        self.ignores_pauses.load(Ordering::Relaxed)
    }

    /// The failover state of one more server, whose watches learn of closed connections from here.
    pub(crate) fn era_tracker(
        &self,
        protection: Protection,
        shared: Arc<SharedKnowledge>,
    ) -> EraTracker {
        let leases = self.leases.get_or_init(|| Arc::new(LeaseWatch::new(self.background.clone())));
        EraTracker::new(protection, shared, leases.clone())
    }

    /// Whether there are no waiters.
    pub fn is_empty(&self) -> bool {
        self.mailboxes.is_empty() && self.local_queues.is_empty()
    }

    /// Handles a Pub/Sub message. If it grants the lock to a waiter that is gone, the lock is
    /// released, so that the next waiter gets it.
    pub fn message(&self, received: Instant, connection: ConnectionId, push: Push) {
        if push.is_for_all() {
            let notice =
                if push.expiry.is_zero() { ReleaseNotice::MayBeFree } else { ReleaseNotice::Taken };
            self.local_queues.notify(&Key::new(&push.lock), notice);
        }
        let Some(unclaimed) = self.mailboxes.deliver(Message { received, connection, push }) else {
            return;
        };
        let Push { token, lock, expiry, .. } = unclaimed.push;
        if let Ok(keys) = LockKeys::of(&lock) {
            let pending = PendingRelease::new(keys.into(), token.into(), received + expiry);
            self.background.schedule_release(pending, received);
        }
    }

    /// Handles a closed connection: its waiters retry, and all leases are renewed now to detect a
    /// loss early. `None` wakes the waiters without a connection.
    pub fn closed(&self, connection: Option<ConnectionId>, now: Instant) {
        self.leases.get().into_iter().for_each(|leases| leases.on_close(now));
        self.mailboxes.disconnect(connection, |_| true);
        self.local_queues.closed(connection);
        self.background.renew_now(LeaseSelection::All);
    }

    /// Handles an unsubscribe after a slot migration. The slot's waiters retry and its leases are
    /// renewed, so that both get the redirect.
    pub fn unsubscribed(&self, connection: ConnectionId, channel: &[u8]) {
        let slot = slot_of(channel);
        self.mailboxes.disconnect(Some(connection), |key| slot_of(key.as_bytes()) == slot);
        self.background.renew_now(LeaseSelection::InSlot(slot));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fence;
    use crate::engine::waiting::mailboxes::{Mail, MailboxGuard};
    use crate::machine::WaiterId;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    fn push(id: u64, fence: u64) -> Push {
        let (token, lock) = ("token".to_owned(), b"key".to_vec());
        Push {
            id,
            granted_us: 1,
            fence: Fence(fence),
            expiry: Duration::ZERO,
            token,
            lock,
            has_admitted_others: false,
        }
    }

    fn register(inbox: &Inbox, id: u64) -> MailboxGuard {
        inbox.mailboxes.register(WaiterId(id), &Key::new(b"key"), "token".into())
    }

    fn poll(position: &MailboxGuard) -> Poll<Mail> {
        position.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn end_of_the_connection_is_told_before_a_message() {
        let inbox = Inbox::default();
        let (one, other) = (register(&inbox, 1), register(&inbox, 2));
        one.relies_on(Some(ConnectionId(7)));
        other.relies_on(Some(ConnectionId(8)));
        inbox.message(Instant(0), ConnectionId(9), push(1, 9));
        inbox.closed(Some(ConnectionId(7)), Instant(0));
        assert!(matches!(poll(&one), Poll::Ready(Mail::Disconnected)));
        assert!(matches!(poll(&one), Poll::Ready(Mail::Message(_))));
        assert!(poll(&one).is_pending());
        assert!(poll(&other).is_pending(), "it relies on another connection");
    }

    #[test]
    fn hint_for_all_reaches_everybody_and_replaces_no_grant() {
        let inbox = Inbox::default();
        let (granted, other) = (register(&inbox, 1), register(&inbox, 2));
        inbox.message(Instant(0), ConnectionId(1), push(1, 9));
        inbox.message(Instant(0), ConnectionId(1), push(0, 0));
        let Poll::Ready(Mail::Message(kept)) = poll(&granted) else { panic!() };
        assert_eq!(kept.push.fence, Fence(9));
        assert!(matches!(poll(&other), Poll::Ready(Mail::Message(_))));
    }

    /// Waiters of other slots must not send a request.
    #[test]
    fn end_of_a_subscription_is_told_to_the_waiters_of_its_slot() {
        let inbox = Inbox::default();
        let keys = ["{a}:1", "{a}:2", "{b}"].map(|key| LockKeys::of(key.as_bytes()).unwrap());
        let waiters = [0, 1, 2]
            .map(|at| inbox.mailboxes.register(WaiterId(at as u64 + 1), &keys[at].lock, "".into()));
        waiters.iter().for_each(|waiter| waiter.relies_on(Some(ConnectionId(7))));
        inbox.unsubscribed(ConnectionId(7), keys[0].sharded_channel("process").as_bytes());
        assert_eq!([true, true, false], waiters.each_ref().map(|it| poll(it).is_ready()));
    }

    /// A mailbox has room for one message.
    #[test]
    fn hint_for_another_lock_replaces_no_message() {
        let inbox = Inbox::default();
        let waiter = register(&inbox, 1);
        inbox.message(Instant(0), ConnectionId(1), push(0, 0));
        inbox.message(Instant(0), ConnectionId(1), Push { lock: b"other".to_vec(), ..push(0, 0) });
        let Poll::Ready(Mail::Message(kept)) = poll(&waiter) else { panic!() };
        assert_eq!(kept.push.lock, b"key");
        assert!(poll(&waiter).is_pending());
    }

    #[test]
    fn grant_for_a_waiter_that_has_gone_is_given_back() {
        let inbox = Inbox::default();
        inbox.message(Instant(0), ConnectionId(1), push(1, 9));
        assert!(inbox.background.is_idle(), "that waiter belongs to a copy of this process");
        drop(register(&inbox, 1));
        inbox.message(Instant(0), ConnectionId(1), push(1, 0));
        assert!(inbox.background.is_idle(), "a hint grants nothing");
        inbox.message(Instant(0), ConnectionId(1), push(1, 9));
        assert!(!inbox.background.is_idle());
    }
}
