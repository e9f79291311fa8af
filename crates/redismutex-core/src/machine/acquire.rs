//! How an acquisition goes: ask, queue, wait, ask again, until it is granted or given up.
//!
//! The engine calls [`Acquisition::step`], does what it says, reports how that went, and calls it
//! again.

mod event;

pub use event::{Failure, Granted, Message, Requester, Step, Subscription, WaiterId};

use super::{Jitter, Response};
use crate::lease::{self, ClockReading};
use crate::protocol::{
    AcquireReply, Busy, Command, Fault, FaultKind, QueuePosition, Request, settling, waiter_entry,
};
use crate::{ConnectionId, Instant, Settings};
use std::sync::Arc;
use std::time::Duration;

/// Every waiter asks at least this often. The server keeps the queue for twice as long.
const LONGEST_SLEEP: Duration = Duration::from_secs(60);
/// Where no message tells of a failover, the first waiters ask at least this often: as they do
/// behind a lease of the default length.
const FAILOVER_CHECK_INTERVAL: Duration = Duration::from_secs(7);
/// A waiter asks this much later than the holder's lease ends, so that the key has expired.
const AFTER_EXPIRY: Duration = Duration::from_millis(2);
/// How long the last reply may take after the block time.
const LAST_REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that leaves a request unanswered for longer is given up.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// A waiter looks at its place once more after this time in the queue: a moving queue has served it
/// by then, so one that stands still is noticed.
const RECHECK_AFTER_ENQUEUE: Duration = Duration::from_millis(400);
/// When a waiter asks that has become the first and does not know how long the holder's lease
/// lasts.
const RECHECK_AS_FIRST: Duration = Duration::from_millis(100);
/// The pause between attempts while the server gives no answer.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// How the lock may reach us while we wait.
#[derive(Clone, Debug)]
enum Queued {
    /// Not in the queue.
    No,
    /// In the queue, reached by messages.
    Listens(Arc<[u8]>),
    /// Polls; in the queue where there is one.
    Polls(Option<Arc<[u8]>>),
}

/// The last busy reply: messages are judged by it.
#[derive(Clone, Copy, Debug)]
struct LastBusy {
    clock: ClockReading,
    read: Instant,
    connection: Option<ConnectionId>,
}

/// One acquisition, from the first try to its end.
#[derive(Debug)]
pub struct Acquisition {
    requester: Requester,
    expiry: Duration,
    delay: Duration,
    give_up: Instant,
    queued: Queued,
    wants_place: bool,
    /// When the server first said that we stand in the queue, and its own time then.
    queued_at: Option<(Instant, u64)>,
    ask_at: Instant,
    last_busy: Option<LastBusy>,
    /// Until when the server grants no free lock, because it may have forgotten grants.
    settles_until: Option<Instant>,
    faults: u32,
    /// Why the last request had no answer.
    trouble: Option<Fault>,
    /// A request was written to which no reply came.
    is_in_doubt: bool,
    requests: u32,
    end: Option<Result<Granted, Failure>>,
    random: Jitter,
    /// A message proves no grant: replicas have to acknowledge it.
    asks_after_messages: bool,
    /// The first waiter sleeps no longer, however long the holder's lease is.
    check_interval: Duration,
}

impl Acquisition {
    /// Begins. `channel` is this process's, where its subscription already stands.
    pub fn new(
        requester: Requester,
        settings: &Settings,
        now: Instant,
        channel: Option<Arc<str>>,
    ) -> Self {
        let waits = !settings.block_time.is_zero();
        let random = Jitter::new(&requester.token, requester.id.0);
        let mut this = Self {
            requester,
            expiry: settings.expiry,
            delay: settings.delay(),
            give_up: now + settings.block_time,
            queued: Queued::No,
            wants_place: false,
            queued_at: None,
            ask_at: now,
            last_busy: None,
            settles_until: None,
            faults: 0,
            trouble: None,
            is_in_doubt: false,
            requests: 0,
            end: None,
            random,
            asks_after_messages: false,
            check_interval: LONGEST_SLEEP,
        };
        if let Some(channel) = channel.filter(|_| waits) {
            this.queued = Queued::Listens(this.entry(Ok(&channel)));
        }
        this
    }

    /// From now on a message that brings the lock is only a reason to ask for it.
    pub fn ask_after_messages(&mut self) {
        self.asks_after_messages = true;
    }

    /// The server may stand still and be replaced without a message: only a request finds that out.
    pub fn check_for_failovers(&mut self) {
        self.check_interval = FAILOVER_CHECK_INTERVAL;
    }

    /// What to do now.
    pub fn step(&mut self, now: Instant) -> Step {
        match &self.end {
            Some(Ok(granted)) => Step::Granted(*granted),
            Some(Err(failure)) => Step::Failed(failure.clone()),
            None if now < self.ask_at => Step::Wait(self.ask_at),
            None if self.wants_place => Step::Subscribe(self.reply_deadline(now)),
            None => {
                self.requests += 1;
                Step::Ask(self.request(), self.reply_deadline(now))
            }
        }
    }

    fn reply_deadline(&self, now: Instant) -> Instant {
        self.give_up.max(now + LAST_REPLY_TIMEOUT).min(now + REPLY_TIMEOUT)
    }

    /// For how long the server grants no free lock, where that is what we wait for.
    pub fn settles(&self, now: Instant) -> Option<Duration> {
        self.settles_until.map(|until| now.until(until))
    }

    /// Why the server gives no answer, where it does not.
    pub fn trouble(&self) -> Option<&Fault> {
        self.trouble.as_ref()
    }

    /// How many requests were made.
    pub fn requests(&self) -> u32 {
        self.requests
    }

    /// Whether it is in the queue and gets a message when the lock is granted.
    pub fn listens(&self) -> bool {
        matches!(self.queued, Queued::Listens(_))
    }

    /// The entry in the queue, which has to be taken out where this ends without a guard.
    pub fn queue_entry(&self) -> Option<Arc<[u8]>> {
        match &self.queued {
            Queued::Listens(entry) | Queued::Polls(Some(entry)) => Some(entry.clone()),
            Queued::No | Queued::Polls(None) => None,
        }
    }

    /// The longest time for which the server may keep the lock for us. For a waiter that polls it
    /// keeps the lock until the next poll, which may take longer than the lease.
    pub fn longest_lease(&self) -> Duration {
        match self.queued {
            Queued::Polls(Some(_)) => self.expiry.max(self.window()),
            _ => self.expiry,
        }
    }

    /// What came of the last request.
    pub fn answered(&mut self, now: Instant, answered: Response) {
        if self.end.is_some() {
            return;
        }
        let Response { sent, read, connection, reply } = answered;
        match reply.and_then(|value| AcquireReply::parse(&value)) {
            Ok(AcquireReply::Granted(fence)) => {
                self.granted(
                    sent,
                    now,
                    Granted { deadline: lease::deadline(sent, self.expiry), fence },
                );
            }
            Ok(AcquireReply::Busy(busy)) => {
                let clock = ClockReading { sent, server_us: busy.server_us };
                self.last_busy = Some(LastBusy { clock, read, connection });
                self.busy(sent, now, busy);
            }
            Err(fault) => self.fault(sent, now, fault),
        }
    }

    /// The result of the subscription that began at `begun`.
    pub fn subscribed(
        &mut self,
        begun: Instant,
        now: Instant,
        outcome: Result<Subscription, Fault>,
    ) {
        let subscription = match outcome {
            Ok(subscription) => subscription,
            Err(fault) => return self.fault(begun, now, fault),
        };
        self.wants_place = false;
        self.ask_at = now;
        self.queued = match subscription {
            Subscription::Stands(channel) => Queued::Listens(self.entry(Ok(&channel))),
            Subscription::Impossible => Queued::Polls(Some(self.entry(Err(self.window())))),
            Subscription::NoQueue => Queued::Polls(None),
        };
    }

    /// A message came in.
    pub fn pushed(&mut self, now: Instant, message: &Message) {
        let Message { received, connection, push } = message;
        let to_us = push.is_for_all() || push.token == *self.requester.token;
        if self.end.is_some() || !to_us || push.lock != self.requester.keys.lock.as_bytes() {
            return;
        }
        if push.is_hint() {
            return self.watch_holder(now, push.expiry);
        }
        // A message that was read before the last busy reply is about a grant that had ended by
        // then, whatever the server's clock says: it may have been set back. One that came over
        // another connection may be another server's.
        let judged_by = self.last_busy.filter(|busy| {
            let is_later = busy.read < *received && busy.connection == Some(*connection);
            is_later && !self.asks_after_messages
        });
        let deadline = judged_by.and_then(|busy| {
            lease::pushed_deadline(busy.clock, push.granted_us, *received, push.expiry)
        });
        match deadline {
            Some(deadline) if now < deadline => {
                self.end = Some(Ok(Granted { deadline, fence: Some(push.fence) }));
            }
            // Nothing more than a hint.
            _ => self.ask_at = now,
        }
    }

    /// We are among the first now, and the holder's lease lasts for another `left`; zero: not
    /// known.
    fn watch_holder(&mut self, now: Instant, left: Duration) {
        let pause = if left.is_zero() { RECHECK_AS_FIRST } else { left + AFTER_EXPIRY };
        self.ask_at = self.ask_at.min(now + pause.min(self.check_interval));
    }

    /// The connection was lost: requests and messages may be lost too, and another server may
    /// answer now.
    pub fn disconnected(&mut self, now: Instant) {
        self.wants_place |= matches!(self.queued, Queued::Listens(_));
        self.last_busy = None;
        self.ask_at = now.min(self.ask_at);
    }

    fn granted(&mut self, sent: Instant, now: Instant, granted: Granted) {
        if now < granted.deadline {
            self.end = Some(Ok(granted));
        } else {
            // The reply took as long as the lease, so it proves nothing. The same token asks for a
            // fresh one.
            let expiry = self.expiry;
            let why =
                format!("the reply came after the lease of {expiry:?} had ended: raise the expiry");
            self.fault(sent, now, Fault::unknown(why));
        }
    }

    fn busy(&mut self, sent: Instant, now: Instant, busy: Busy) {
        self.faults = 0;
        self.trouble = None;
        self.settles_until = busy.settles.map(|left| now + left);
        if sent >= self.give_up {
            let settling = busy.settles.map(|left| Failure::Unavailable(settling::fault(left)));
            self.end = Some(Err(settling.unwrap_or(Failure::Busy)));
        } else if matches!(self.queued, Queued::No) {
            self.wants_place = true;
            self.ask_at = now;
        } else {
            self.ask_at = (now + self.sleep(busy.place)).min(self.give_up);
            self.recheck(sent, now, busy.server_us);
        }
    }

    /// No hint is sent when the lock went to a waiter that had just queued: the waiters behind it
    /// had just come as well, and see it when they ask again. This makes sure that they do.
    fn recheck(&mut self, sent: Instant, now: Instant, server_us: u64) {
        let (queued_at, _) = *self.queued_at.get_or_insert((now, server_us));
        if matches!(self.queued, Queued::Listens(_))
            && sent < queued_at + RECHECK_AFTER_ENQUEUE / 4 * 3
        {
            self.ask_at = self.ask_at.min(queued_at + RECHECK_AFTER_ENQUEUE);
        }
    }

    fn fault(&mut self, sent: Instant, now: Instant, mut fault: Fault) {
        self.faults += 1;
        self.is_in_doubt |= fault.may_have_run();
        if self.is_in_doubt && fault.kind == FaultKind::NotSent {
            // An earlier request was, and may still take the lock.
            fault.kind = FaultKind::Unknown;
        }
        let first = self.faults == 1 && fault.code.is_empty();
        if !fault.may_pass() {
            self.end = Some(Err(Failure::Hopeless(fault)));
        } else if first && now < self.give_up.max(sent + LAST_REPLY_TIMEOUT) {
            // A connection that died since its last use is found out only here: once more, at once.
            self.ask_at = now;
        } else if sent >= self.give_up || now >= self.give_up {
            self.end = Some(Err(Failure::Unavailable(fault)));
        } else {
            self.trouble = Some(fault);
            let pause = (SHORTEST_PAUSE * 2u32.pow(self.faults.min(8))).min(LONGEST_PAUSE);
            self.ask_at = (now + self.random.shorten(pause)).min(self.give_up);
        }
    }

    /// How long to sleep before asking again, unless a message comes first.
    ///
    /// A waiter that polls sleeps for `delay`. The others wake when the holder's lease ends, to
    /// take over from one that died: first the one with nobody ahead of it, then each a little
    /// later, so that a long queue costs the server next to nothing. Hints tell waiters that
    /// hand-offs brought to the front ([`Self::watch_holder`]). The release of a foreign holder
    /// wakes nobody: then the first waiter polls for all, and two more seldom.
    fn sleep(&mut self, place: Option<QueuePosition>) -> Duration {
        let polls = matches!(self.queued, Queued::Polls(_));
        let Some(QueuePosition { left, ahead, foreign }) = place else {
            let pause = if polls { self.delay } else { RECHECK_AFTER_ENQUEUE.min(self.delay) };
            return self.random.shorten(pause);
        };
        let lapse = left.map(|left| left.min(self.check_interval) + AFTER_EXPIRY);
        if polls || foreign {
            let times = if polls { 1 } else { ahead.saturating_mul(2).saturating_add(1) };
            let delay = self.random.shorten(self.delay.saturating_mul(times).min(LONGEST_SLEEP));
            return lapse.map_or(delay, |lapse| lapse.min(delay));
        }
        let stagger = Duration::from_millis(
            u64::from(ahead.min(4)) * 200 + u64::from(ahead.saturating_sub(4)) * 500,
        );
        (lapse.unwrap_or(self.delay) + stagger).min(LONGEST_SLEEP)
    }

    fn request(&self) -> Request {
        let Requester { keys, token, label, giver, .. } = &self.requester;
        let window = match self.queued {
            Queued::Polls(_) => self.window(),
            Queued::No | Queued::Listens(_) => Duration::ZERO,
        };
        let command = Command::Acquire {
            token: token.clone(),
            expiry: self.expiry,
            label: label.clone(),
            entry: self.queue_entry(),
            window,
            ticket: self.queued_at.map_or(0, |(_, server_us)| server_us),
            giver: giver.clone(),
        };
        Request { keys: keys.clone(), command }
    }

    /// How long a waiter that polls counts as alive after each poll.
    fn window(&self) -> Duration {
        self.delay * 3 + LAST_REPLY_TIMEOUT
    }

    fn entry(&self, reached: Result<&str, Duration>) -> Arc<[u8]> {
        let Requester { token, label, id, .. } = &self.requester;
        waiter_entry(self.expiry, reached, id.0, token, label).into()
    }
}

#[cfg(test)]
#[path = "acquire_tests.rs"]
mod tests;
