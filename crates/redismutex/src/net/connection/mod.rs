//! One connection: requests go out, replies come back in order, messages come in between.
//!
//! It has no thread. The threads that wait take turns at reading it ([`ReadTurn`]), or the reactor
//! reads it, or something outside that calls [`Connection::read_ready`] whenever there is something
//! to read: an executor's reactor, an event loop.

mod codec;
mod incoming;
mod outgoing;
mod read_turn;
pub(super) mod stream;

use self::incoming::{Incoming, is_passing};
use self::outgoing::{Expected, Outgoing};
use self::read_turn::ReadTurn;
use self::stream::Stream;
use crate::sys::clock;
use crate::sys::reactor::Source;
use redismutex_core::engine::{self, CallMode, Inbox, Reply, lock};
use redismutex_core::protocol::plain::RawCommand;
use redismutex_core::protocol::{Fault, Request, Script};
use redismutex_core::{ConnectionId, Instant};
use rustix::event::PollFlags;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Waker};

/// Who reads a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadBy {
    /// The reactor's thread.
    Reactor,
    /// The threads that wait.
    Waiters,
    /// Something outside.
    Others,
}

/// More than this is written at once, also where more is about to come.
const WRITTEN_AT_ONCE_BYTES: usize = 4 * 1024;

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOSED_BY_PEER: PollFlags = PollFlags::RDHUP;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOSED_BY_PEER: PollFlags = PollFlags::HUP;

/// Called with each message that is not about a lock.
type OnNotice = Box<dyn Fn(&str) + Send + Sync>;

pub(crate) struct Connection {
    id: ConnectionId,
    stream: Stream,
    outgoing: Mutex<Outgoing>,
    expected: Mutex<VecDeque<Expected>>,
    incoming: Mutex<Incoming>,
    turn: ReadTurn,
    read_by: AtomicU8,
    /// Its greeting has succeeded: somebody may rely on it.
    is_open: AtomicBool,
    is_closed: AtomicBool,
    pub(super) inbox: Arc<Inbox>,
    pub(super) last_reply: AtomicU64,
    /// Channels on which messages come in.
    pub(super) channels: Mutex<BTreeSet<Arc<str>>>,
    /// Whether messages can come in at all.
    pub(super) takes_messages: AtomicBool,
    pub(super) server: OnceLock<String>,
    /// So it said when it was greeted.
    pub(super) settles: AtomicBool,
    pub(super) facts: OnceLock<engine::ServerFacts>,
    pub(super) on_notice: OnceLock<OnNotice>,
    /// The runtimes in which it is read.
    #[cfg(feature = "tokio")]
    pub(crate) runtimes: Mutex<Vec<tokio::runtime::Id>>,
    /// The last of them has ended, and the reactor reads it until another one comes.
    #[cfg(feature = "tokio")]
    pub(crate) was_left: AtomicBool,
}

impl Connection {
    pub(super) fn new(stream: Stream, inbox: Arc<Inbox>) -> Arc<Self> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Arc::new(Self {
            id: ConnectionId(NEXT_ID.fetch_add(1, Ordering::Relaxed)),
            stream,
            outgoing: Mutex::default(),
            expected: Mutex::default(),
            incoming: Mutex::default(),
            turn: ReadTurn::default(),
            read_by: AtomicU8::new(ReadBy::Reactor as u8),
            is_open: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            inbox,
            last_reply: AtomicU64::new(clock::now().0),
            channels: Mutex::default(),
            takes_messages: AtomicBool::new(false),
            server: OnceLock::new(),
            settles: AtomicBool::new(false),
            facts: OnceLock::new(),
            on_notice: OnceLock::new(),
            #[cfg(feature = "tokio")]
            runtimes: Mutex::default(),
            #[cfg(feature = "tokio")]
            was_left: AtomicBool::new(false),
        })
    }

    pub(crate) fn read_by(&self) -> ReadBy {
        match self.read_by.load(Ordering::Acquire) {
            it if it == ReadBy::Waiters as u8 => ReadBy::Waiters,
            it if it == ReadBy::Others as u8 => ReadBy::Others,
            _ => ReadBy::Reactor,
        }
    }

    /// From now on it is read by `reader`. The reactor has to be told to look after a connection
    /// that it had let go.
    pub(crate) fn set_read_by(&self, reader: ReadBy) {
        self.read_by.store(reader as u8, Ordering::Release);
    }

    /// The server has greeted it.
    pub(super) fn opened(&self) {
        self.is_open.store(true, Ordering::Release);
    }

    /// What to do with messages that are not about locks. Settable once.
    pub(super) fn on_notice(&self, call: impl Fn(&str) + Send + Sync + 'static) {
        let _ = self.on_notice.set(Box::new(call));
    }

    pub(super) fn set_takes_batches(&self, takes_batches: bool) {
        lock(&self.outgoing).takes_batches = takes_batches;
    }

    /// The socket, for a reactor to watch.
    pub(crate) fn socket(&self) -> BorrowedFd<'_> {
        self.stream.socket()
    }

    /// Sends one command whose reply nobody wants.
    pub(super) fn send_unread<W: AsRef<[u8]>>(&self, words: &[W]) {
        self.write(&codec::pack(words), [Expected::Ignored]);
    }

    /// Sends one command.
    pub(crate) fn command<W: AsRef<[u8]>>(&self, words: &[W]) -> Reply {
        let (slot, reply) = Reply::new();
        self.write(&codec::pack(words), [Expected::One(slot)]);
        reply
    }

    fn write(&self, bytes: &[u8], expected: impl IntoIterator<Item = Expected>) {
        let mut outgoing = lock(&self.outgoing);
        if self.is_closed.load(Ordering::Acquire) {
            drop(outgoing);
            return expected.into_iter().for_each(|it| it.fill(Err(closed()), clock::now()));
        }
        let mut line = lock(&self.expected);
        let is_first = line.is_empty();
        outgoing.close_batch(&mut line);
        line.extend(expected);
        drop(line);
        outgoing.pending.extend_from_slice(bytes);
        self.send_pending(outgoing, self.is_urgent(is_first));
    }

    /// Whether a request is written at once, rather than with the next ones. `is_first`: no other
    /// one waits for its reply.
    fn is_urgent(&self, is_first: bool) -> bool {
        is_first || self.read_by() == ReadBy::Waiters
    }

    fn send_pending(&self, mut outgoing: MutexGuard<'_, Outgoing>, is_urgent: bool) {
        if outgoing.is_corked {
            return;
        }
        if !is_urgent && outgoing.pending.len() < WRITTEN_AT_ONCE_BYTES {
            // Whatever writes sends what has come together by then in one go.
            let flusher = outgoing.flusher.take();
            drop(outgoing);
            return flusher.into_iter().for_each(Waker::wake);
        }
        let written = self.stream.write(&mut outgoing.pending);
        let is_left = !outgoing.pending.is_empty() || outgoing.has_open_batch();
        let flusher = if is_left { outgoing.flusher.take() } else { None };
        drop(outgoing);
        flusher.into_iter().for_each(Waker::wake);
        self.check(written);
    }

    /// What `send` writes leaves in one piece.
    pub(crate) fn together<T>(&self, send: impl FnOnce() -> T) -> T {
        lock(&self.outgoing).is_corked = true;
        let value = send();
        lock(&self.outgoing).is_corked = false;
        if self.flush_now() {
            // The rest is for whatever reads this connection.
            let flusher = lock(&self.outgoing).flusher.take();
            flusher.into_iter().for_each(Waker::wake);
        }
        value
    }

    fn check(&self, written: io::Result<()>) {
        if let Err(error) = written
            && !is_passing(&error)
        {
            engine::Connection::close(self, &error.to_string());
        }
    }

    /// Writes what could not be written before. Returns whether something is left.
    pub(super) fn flush_now(&self) -> bool {
        let mut outgoing = lock(&self.outgoing);
        if outgoing.has_open_batch() {
            outgoing.close_batch(&mut lock(&self.expected));
        }
        if outgoing.pending.is_empty() && !self.stream.has_backlog() {
            return false;
        }
        let written = self.stream.write(&mut outgoing.pending);
        let is_left = !outgoing.pending.is_empty() || self.stream.has_backlog();
        drop(outgoing);
        self.check(written);
        is_left && !self.is_closed.load(Ordering::Acquire)
    }

    /// [`flush_now`](Self::flush_now), and `cx` is woken when there is more to write.
    pub(crate) fn flush(&self, cx: &mut Context<'_>) -> bool {
        lock(&self.outgoing).flusher = Some(cx.waker().clone());
        self.flush_now()
    }

    /// Whether a reply is missing.
    pub(super) fn has_unread(&self) -> bool {
        !lock(&self.expected).is_empty()
    }
}

impl engine::Connection for Connection {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn server(&self) -> Option<&str> {
        self.server.get().map(String::as_str)
    }

    fn settles(&self) -> bool {
        self.settles.load(Ordering::Acquire)
    }

    fn facts(&self) -> engine::ServerFacts {
        self.facts.get().copied().unwrap_or_default()
    }

    fn call(&self, script: Script, request: &Request, how: CallMode) -> Reply {
        // A process that is subscribed has waited for a lock: its locks are contended.
        let may_hand_off = request.may_wake_another() && !lock(&self.channels).is_empty();
        let mut outgoing = lock(&self.outgoing);
        if self.is_closed() {
            return Reply::known(Err(closed()), clock::now());
        }
        let (slot, reply) = Reply::new();
        let mut line = lock(&self.expected);
        let is_urgent = self.is_urgent(line.is_empty());
        let alone = match how == CallMode::MayBatch && outgoing.takes_batches && !is_urgent {
            true => outgoing.add_to_batch((script, request), slot, &mut line),
            false => Some(slot),
        };
        if let Some(slot) = alone {
            outgoing.close_batch(&mut line);
            if codec::call(&mut outgoing.pending, script, request, how, may_hand_off) {
                line.push_back(Expected::Ignored);
            }
            line.push_back(Expected::Script(slot, script));
        }
        drop(line);
        self.send_pending(outgoing, is_urgent);
        reply
    }

    fn send(&self, commands: &[RawCommand]) -> Vec<Reply> {
        let bytes: Vec<u8> = commands.iter().flat_map(|words| codec::pack(words)).collect();
        let (slots, replies): (Vec<_>, Vec<_>) = commands.iter().map(|_| Reply::new()).unzip();
        self.write(&bytes, slots.into_iter().map(Expected::One));
        replies
    }

    fn subscribe(&self, channel: &str) -> Reply {
        let (slot, reply) = Reply::new();
        let verb: &[u8] = if channel.contains('{') { b"SSUBSCRIBE" } else { b"SUBSCRIBE" };
        let bytes = codec::pack(&[verb, channel.as_bytes()]);
        self.write(&bytes, [Expected::Subscription(slot, channel.into())]);
        reply
    }

    fn is_subscribed(&self, channel: &str) -> bool {
        lock(&self.channels).contains(channel)
    }

    fn takes_messages(&self) -> bool {
        self.takes_messages.load(Ordering::Acquire)
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    fn close(&self, why: &str) {
        let mut outgoing = lock(&self.outgoing);
        let expected = {
            let mut expected = lock(&self.expected);
            if self.is_closed.swap(true, Ordering::AcqRel) {
                return;
            }
            outgoing.close_batch(&mut expected);
            std::mem::take(&mut *expected)
        };
        // What can still be written goes out: a release may be the last thing that was asked.
        let _ = self.stream.write(&mut outgoing.pending);
        let flusher = outgoing.flusher.take();
        drop(outgoing);
        self.stream.shut_down();
        for expected in expected {
            let broke = Fault::unknown(format!("the connection broke: {why}"));
            expected.fill(Err(broke), clock::now());
        }
        if self.is_open.load(Ordering::Acquire) {
            self.inbox.closed(Some(self.id));
        }
        self.turn.wake_all();
        flusher.into_iter().for_each(Waker::wake);
    }

    fn last_reply(&self) -> Instant {
        Instant(self.last_reply.load(Ordering::Acquire))
    }

    fn write_now(&self) {
        self.flush_now();
    }

    fn read_if_idle(&self) {
        let takes_turns = match self.read_by() {
            ReadBy::Reactor => return,
            ReadBy::Waiters => true,
            // Its runtime may be busy with something else.
            ReadBy::Others => false,
        };
        if !self.has_unread() || takes_turns && !self.turn.take_if_idle() {
            return;
        }
        self.flush_now();
        while self.read_ready().is_ok_and(|is_drained| !is_drained) {}
        if takes_turns {
            self.turn.give_back();
            self.turn.wake_next();
        }
    }
}

impl Source for Connection {
    fn socket(&self) -> BorrowedFd<'_> {
        self.stream.socket()
    }

    fn interest(&self) -> Option<PollFlags> {
        if engine::Connection::is_closed(self) {
            return None;
        }
        match self.read_by() {
            ReadBy::Reactor if self.flush_now() => Some(PollFlags::IN | PollFlags::OUT),
            ReadBy::Reactor => Some(PollFlags::IN),
            // Nobody waits for what the background has asked over it.
            ReadBy::Waiters if self.has_unread() && self.turn.is_idle() => {
                Some(PollFlags::IN | CLOSED_BY_PEER)
            }
            // Perhaps nobody waits, and nobody would notice that the server closed it.
            ReadBy::Waiters => Some(CLOSED_BY_PEER),
            ReadBy::Others => None,
        }
    }

    fn ready(&self, events: PollFlags) {
        match self.read_by() {
            ReadBy::Reactor => while self.read_ready().is_ok_and(|is_drained| !is_drained) {},
            ReadBy::Waiters if self.has_unread() => engine::Connection::read_if_idle(self),
            // There may have been a reply, which the thread that waited for it has read meanwhile.
            ReadBy::Waiters if events == PollFlags::IN => {}
            ReadBy::Waiters => engine::Connection::close(self, "the server closed it"),
            ReadBy::Others => {}
        }
    }
}

fn closed() -> Fault {
    Fault::not_sent("the connection is closed")
}

#[cfg(test)]
mod tests;
