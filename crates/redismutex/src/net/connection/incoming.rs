//! The reading half of a connection.

use super::Connection;
use super::codec::{self, PushMessage};
use super::outgoing::ExpectedReply;
use crate::net::resp::{Buffer, Value as Resp};
use crate::sys::clock;
use crate::sys::socket::{self, PollFd};
use crate::sys::thread_waker::ThreadWaker;
use crate::sys::wake_pipe::WakePipe;
use redismutex_core::Instant;
use redismutex_core::engine::Connection as _;
use redismutex_core::protocol::{Fault, Push, Value};
use redismutex_core::sync::{lock, may_wake};
use rustix::event::PollFlags;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

const MAX_READ_TIMEOUT: Duration = Duration::from_secs(1);
const MIN_READ_TIMEOUT: Duration = Duration::from_micros(500);
/// The socket's read timeout is raised if a wait would take more reads than this.
const MAX_READS_PER_WAIT: u32 = 16;

/// The receiving side of a connection.
#[derive(Default)]
pub(super) struct ReadState {
    buffer: Buffer,
    /// The socket's current `SO_RCVTIMEO`.
    read_timeout: Duration,
    has_replied: bool,
    /// Whether a reply arrived that fits no request. Later replies would then reach the wrong
    /// callers.
    is_out_of_step: bool,
}

/// A parsed reply or push, ready for delivery.
enum ReceivedFrame {
    Reply(ExpectedReply, Result<Value, Fault>),
    Message(Push),
    Notice(String),
    Unsubscribed(Vec<u8>),
    Nothing,
}

impl Connection {
    /// Reads and dispatches available input without blocking. Returns whether the socket is
    /// drained. An error closes the connection.
    pub(crate) fn read_ready(&self) -> io::Result<bool> {
        self.read(false)
    }

    /// Whether the peer has answered any request in RESP.
    pub(crate) fn has_replied(&self) -> bool {
        lock(&self.incoming).has_replied
    }

    fn read(&self, may_block: bool) -> io::Result<bool> {
        may_wake();
        let outcome = self.receive(may_block);
        self.close_on_error(&outcome);
        outcome
    }

    /// Blocks until `me` is woken, `until` passes or the connection closes. Meanwhile this thread
    /// reads the connection, unless another thread does.
    pub(crate) fn wait(&self, me: &Arc<ThreadWaker>, until: Instant) {
        let time_left = || {
            let left = clock::now().until(until);
            if left.is_zero() || self.is_closed() { None } else { Some(left) }
        };
        self.turn.wait(me, time_left, |left| self.read_once(me, left));
    }

    /// Waits for input for at most `left`, and reads it. An error closes the connection.
    fn read_once(&self, me: &ThreadWaker, left: Duration) {
        if self.flush_now() {
            self.wait_to_write(left);
            let _ = self.read(false);
            return;
        }
        // Without a request in flight, no reply would end a blocking read after a wake-up.
        if !self.has_unread()
            && let Some(pipe) = self.wake_pipe.get_or_init(|| WakePipe::new().ok().map(Arc::new))
        {
            // TLS may hold decrypted input that `poll` does not see.
            let has_read = self.stream.is_encrypted() && self.read(false).is_ok();
            if !has_read && me.sleep_in(pipe, || self.wait_for_input(pipe, left)) == Some(true) {
                let _ = self.read(false);
            }
            return;
        }
        self.limit_read(left);
        let _ = self.read(true);
    }

    /// Returns whether the socket has input. A wake-up of `pipe` ends the wait too.
    fn wait_for_input(&self, pipe: &WakePipe, left: Duration) -> bool {
        let mut sockets = vec![PollFd::from_borrowed_fd(self.socket(), PollFlags::IN)];
        pipe.poll(&mut sockets, clock::now() + left.min(MAX_READ_TIMEOUT));
        !sockets[0].revents().is_empty()
    }

    fn wait_to_write(&self, left: Duration) {
        let mut sockets = [PollFd::from_borrowed_fd(self.socket(), PollFlags::IN | PollFlags::OUT)];
        socket::poll(&mut sockets, left.min(MAX_READ_TIMEOUT));
    }

    /// Sets the socket's read timeout to `left`, unless the current timeout is close enough. That
    /// saves a system call.
    fn limit_read(&self, left: Duration) {
        let mut incoming = lock(&self.incoming);
        let present = incoming.read_timeout;
        if present <= left + MIN_READ_TIMEOUT && left <= present * MAX_READS_PER_WAIT {
            return;
        }
        let timeout = left.clamp(MIN_READ_TIMEOUT, MAX_READ_TIMEOUT);
        if timeout != present && self.stream.set_read_timeout(timeout).is_ok() {
            incoming.read_timeout = timeout;
        }
    }

    fn receive(&self, may_block: bool) -> io::Result<bool> {
        let fill = |bytes: &mut [u8]| self.stream.read(bytes, may_block);
        let (count, has_room) = lock(&self.incoming).buffer.fill(fill)?;
        if count == 0 {
            return Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed it"));
        }
        while let Some((received, now)) = self.next()? {
            self.dispatch(received, now);
        }
        // With TLS, a short read does not prove that the socket is drained.
        Ok(has_room && !self.stream.is_encrypted())
    }

    /// Parses the next value and pairs it with its request. Several runtimes may read at once, so
    /// every step that depends on the order of values happens here, under one lock.
    fn next(&self) -> io::Result<Option<(ReceivedFrame, Instant)>> {
        let mut incoming = lock(&self.incoming);
        if incoming.is_out_of_step {
            return Err(out_of_step());
        }
        let Some(value) = incoming.buffer.next()? else {
            // A long reply on a slow link is no silence.
            if incoming.has_replied && incoming.buffer.has_partial_reply() {
                self.activity.on_reply(clock::now());
            }
            return Ok(None);
        };
        // Each value gets its own timestamp: the engine orders messages and replies by it.
        let now = clock::now();
        let received = match value {
            Resp::Push(values) => self.match_push(codec::parse_push(&values)),
            // Kvrocks sends pub/sub messages as arrays, even in RESP3.
            Resp::List(values) if codec::channel_of(&values).is_some_and(|it| self.listens(it)) => {
                self.match_push(codec::parse_push(&values))
            }
            reply => self.match_reply(codec::reply(reply)),
        };
        incoming.is_out_of_step = received.is_none();
        let received = received.ok_or_else(out_of_step)?;
        if let ReceivedFrame::Reply(..) = received {
            incoming.has_replied = true;
            self.activity.on_reply(now);
        }
        Ok(Some((received, now)))
    }

    /// Whether the channel is subscribed to, or about to be.
    fn listens(&self, channel: &[u8]) -> bool {
        let is_pending = |it: &ExpectedReply| it.is_subscription_to(channel);
        let is_subscribed = lock(&self.channels).contains(&*String::from_utf8_lossy(channel));
        is_subscribed || lock(&self.expected).iter().any(is_pending)
    }

    /// Pairs a reply with the oldest request; `None` if it does not fit.
    fn match_reply(&self, reply: Result<Value, Fault>) -> Option<ReceivedFrame> {
        let mut expected = lock(&self.expected);
        if reply.as_ref().is_ok_and(|value| !expected.front().is_some_and(|it| it.fits(value))) {
            return None;
        }
        Some(ReceivedFrame::Reply(expected.pop_front()?, reply))
    }

    /// Returns `None` if `push` confirms a subscription that is not the oldest request in flight.
    fn match_push(&self, push: PushMessage) -> Option<ReceivedFrame> {
        Some(match push {
            PushMessage::Subscribed(channel) => {
                let mut expected = lock(&self.expected);
                expected.front().filter(|it| it.is_subscription_to(&channel))?;
                lock(&self.channels).insert(String::from_utf8_lossy(&channel).into());
                ReceivedFrame::Reply(expected.pop_front()?, Ok(Value::Nil))
            }
            PushMessage::Unsubscribed(channel) => {
                lock(&self.channels).remove(&*String::from_utf8_lossy(&channel));
                ReceivedFrame::Unsubscribed(channel)
            }
            PushMessage::Notice(text) => ReceivedFrame::Notice(text),
            PushMessage::Message(push) => ReceivedFrame::Message(push),
            PushMessage::Other => ReceivedFrame::Nothing,
        })
    }

    /// Must be called without locks held, because it runs wakers and callbacks.
    fn dispatch(&self, received: ReceivedFrame, now: Instant) {
        match received {
            ReceivedFrame::Reply(ExpectedReply::ScriptsExist(gate), reply) => {
                self.load_scripts(gate, reply.as_ref().ok());
            }
            ReceivedFrame::Reply(expected, reply) => {
                if let (ExpectedReply::Batch(_), Err(fault)) = (&expected, &reply) {
                    lock(&self.outgoing).batch_failed(fault);
                }
                expected.fill(reply, now);
            }
            ReceivedFrame::Nothing => {}
            ReceivedFrame::Message(push) => self.inbox.message(now, self.id(), push),
            ReceivedFrame::Notice(text) => {
                if let Some(on_notice) = self.on_notice.get() {
                    on_notice(&text);
                }
            }
            ReceivedFrame::Unsubscribed(channel) => self.inbox.unsubscribed(self.id(), &channel),
        }
    }
}

#[cold]
fn out_of_step() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the server sent a reply that fits no request")
}
