//! An `Env` for unit tests: the test moves the clock and fills the replies.

use crate::engine::connection::{CallMode, Connection};
use crate::engine::env::{ConnectOptions, Env};
use crate::engine::event::Event;
use crate::engine::lease::Lease;
use crate::engine::reply::{Reply, ReplySlot};
use crate::engine::server_facts::ServerFacts;
use crate::protocol::plain::RawCommand;
use crate::protocol::{Fault, Request, Script, Value};
use crate::sync::{Mutex, lock};
use crate::{ConnectionId, Instant};
use std::future::{Ready, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

/// The second field is the address, if that comes from a cluster.
#[derive(Clone, Default)]
pub(crate) struct TestEnv(Arc<World>, Option<String>);

#[derive(Default)]
struct World {
    now: AtomicU64,
    connections: Mutex<Vec<Arc<TestConnection>>>,
    dial_fault: Mutex<Option<Fault>>,
    attempts: AtomicU64,
    repeated_attempts: AtomicU64,
}

impl TestEnv {
    pub(crate) fn set_time(&self, now: Instant) {
        self.0.now.store(now.0, Ordering::Relaxed);
    }

    /// From now on nobody can connect, or everybody can.
    pub(crate) fn set_down(&self, is_down: bool) {
        *lock(&self.0.dial_fault) = is_down.then(|| Fault::not_sent("the server is down"));
    }

    pub(crate) fn fail_attempts_with(&self, fault: Fault) {
        *lock(&self.0.dial_fault) = Some(fault);
    }

    /// The last connection that was made.
    pub(crate) fn last_connection(&self) -> Arc<TestConnection> {
        lock(&self.0.connections).last().unwrap().clone()
    }

    /// How many attempts to connect were ever made.
    pub(crate) fn attempts(&self) -> u64 {
        self.0.attempts.load(Ordering::Relaxed)
    }

    /// How many attempts had [`ConnectOptions::is_repeated`].
    pub(crate) fn repeated_attempts(&self) -> u64 {
        self.0.repeated_attempts.load(Ordering::Relaxed)
    }

    /// How many connections were ever made.
    pub(crate) fn connections(&self) -> usize {
        lock(&self.0.connections).len()
    }
}

pub(crate) struct TestConnection {
    id: ConnectionId,
    facts: ServerFacts,
    is_closed: AtomicBool,
    is_subscribed: AtomicBool,
    pub(crate) asked: Mutex<Vec<ReplySlot>>,
    /// The name of each script or plain command in `asked`.
    pub(crate) written: Mutex<Vec<String>>,
}

impl TestConnection {
    pub(crate) fn new(id: ConnectionId, facts: ServerFacts) -> Self {
        Self {
            id,
            facts,
            is_closed: AtomicBool::default(),
            is_subscribed: AtomicBool::default(),
            asked: Mutex::default(),
            written: Mutex::default(),
        }
    }

    fn write(&self, name: String) -> Reply {
        let (slot, reply) = Reply::new();
        lock(&self.asked).push(slot);
        lock(&self.written).push(name);
        reply
    }
}

/// Ends when it is polled after its instant. Wakes nobody.
pub(crate) struct TestSleep(TestEnv, Instant);

impl Future for TestSleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        if self.0.now() < self.1 { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Env for TestEnv {
    type Connection = TestConnection;
    type Dial = Ready<Result<Arc<TestConnection>, Fault>>;
    type Sleep = TestSleep;
    type Watch = ();

    fn now(&self) -> Instant {
        Instant(self.0.now.load(Ordering::Relaxed))
    }

    fn sleep_until(&self, when: Instant) -> TestSleep {
        TestSleep(self.clone(), when)
    }

    fn dial(&self, options: ConnectOptions) -> Self::Dial {
        self.0.attempts.fetch_add(1, Ordering::Relaxed);
        self.0.repeated_attempts.fetch_add(options.is_repeated.into(), Ordering::Relaxed);
        if let Some(fault) = lock(&self.0.dial_fault).clone() {
            return ready(Err(fault));
        }
        let mut connections = lock(&self.0.connections);
        let id = ConnectionId(connections.len() as u64 + 1);
        let connection = Arc::new(TestConnection::new(id, ServerFacts::default()));
        connections.push(connection.clone());
        ready(Ok(connection))
    }

    fn watch(&self, _: &Arc<Lease>) {}

    fn report(&self, _: Event) {}

    fn address(&self) -> String {
        self.1.as_deref().unwrap_or("test").to_owned()
    }

    fn at(&self, address: &str) -> Self {
        Self(self.0.clone(), Some(address.to_owned()))
    }
}

impl Connection for TestConnection {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn server(&self) -> Option<&str> {
        None
    }

    fn facts(&self) -> ServerFacts {
        self.facts
    }

    fn call(&self, script: Script, _: &Request, mode: CallMode) -> Reply {
        self.write(format!("{script:?} {mode:?}"))
    }

    fn send(&self, commands: &[RawCommand]) -> Vec<Reply> {
        commands.iter().map(|it| self.write(String::from_utf8_lossy(&it[0]).into())).collect()
    }

    fn subscribe(&self, _: &str) -> Reply {
        self.is_subscribed.store(true, Ordering::Relaxed);
        Reply::known(Ok(Value::Nil), Instant(0))
    }

    fn is_subscribed(&self, _: &str) -> bool {
        self.is_subscribed.load(Ordering::Relaxed)
    }

    fn takes_messages(&self) -> bool {
        true
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    fn close(&self, _: &str) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    fn last_reply(&self) -> Instant {
        Instant(0)
    }

    fn read_if_idle(&self) {}
}
