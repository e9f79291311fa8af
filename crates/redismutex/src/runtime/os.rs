//! `Env` for the operating system.

use super::telemetry;
use crate::net::config::{Address, Endpoint, HostPort};
use crate::net::connection::{Connection, ReadBy};
use crate::net::connector::Connector;
use crate::net::connector::warnings::Warnings;
use crate::net::dial::Target;
use crate::net::dial::attempt::{Attach, Dial};
use crate::sys::clock;
use crate::sys::process::OwnerProcess;
use crate::sys::sleep::Sleep;
use crate::sys::threads::Threads;
use crate::sys::timer::{Alarm, Entry, Timer};
use redismutex_core::engine::{ConnectOptions, Env, Event, EventKind, Lane, Lease, lock};
use redismutex_core::protocol::Key;
use redismutex_core::{ConnectionId, Instant};
use std::cell::Cell;
use std::sync::{Arc, Mutex};

/// Creates the callback that registers a new connection with an external event loop.
pub(crate) type Driver = Arc<dyn Fn() -> Attach + Send + Sync>;

/// Who reads the connections that carry callers' requests.
#[derive(Clone)]
pub(crate) enum Reader {
    /// The blocked callers.
    Waiters,
    Reactor,
    /// The caller's tokio runtime, or the reactor's thread for other executors.
    Executor,
    /// An external event loop, such as asyncio's.
    External(Driver),
}

impl Reader {
    /// Replaces `Waiters`, because a blocked caller cannot read all connections of a quorum.
    pub(crate) fn for_quorum(self) -> Self {
        if matches!(self, Self::Waiters) { Self::Reactor } else { self }
    }
}

thread_local! {
    /// The connection that this thread's current future awaits.
    static WAITED_FOR: Cell<Option<ConnectionId>> = const { Cell::new(None) };
}

pub(crate) fn waited_for() -> Option<ConnectionId> {
    WAITED_FOR.get()
}

/// The engine's [`Env`] for one server: real connections, clock and timer.
#[derive(Clone)]
pub(crate) struct OsEnv(Arc<Inner>);

struct Inner {
    threads: Arc<Threads>,
    target: Target,
    reader: Reader,
    /// Shared by the nodes of a cluster.
    warnings: Arc<Warnings>,
}

impl OsEnv {
    pub(crate) fn new(threads: Arc<Threads>, target: Target, reader: Reader) -> Self {
        let warnings = Arc::new(Warnings::new(|fault| {
            let (key, label) = (Key::new(b""), "".into());
            telemetry::report(Event { key, label, kind: EventKind::Degraded(fault) });
        }));
        Self(Arc::new(Inner { threads, target, reader, warnings }))
    }

    pub(crate) fn connector(&self) -> Connector {
        Connector::new(&self.0.threads, self.0.warnings.clone())
    }

    pub(crate) fn threads(&self) -> &Threads {
        &self.0.threads
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.0.reader
    }

    pub(crate) fn origin(&self) -> OwnerProcess {
        self.0.threads.origin
    }

    /// `false` in a forked child, which must not touch the parent's state.
    pub(crate) fn is_of_this_process(&self) -> bool {
        self.origin().is_here()
    }
}

impl Env for OsEnv {
    type Connection = Connection;
    type Dial = Dial;
    type Sleep = Sleep;
    type Watch = Watch;

    fn now(&self) -> Instant {
        clock::now()
    }

    fn sleep_until(&self, when: Instant) -> Sleep {
        Sleep::new(when, self.0.threads.timer.clone())
    }

    fn dial(&self, opening: ConnectOptions) -> Dial {
        let attach = match (opening.lane, &self.0.reader) {
            (Lane::Callers, Reader::External(driver)) => Some(driver()),
            #[cfg(feature = "tokio")]
            (Lane::Callers, Reader::Executor) => {
                super::tokio_reader::attach_to_current(&self.0.threads.reactor)
            }
            _ => None,
        };
        let read_by = match (opening.lane, &self.0.reader) {
            _ if attach.is_some() => ReadBy::External,
            (Lane::Callers, Reader::Waiters) => ReadBy::Waiters,
            _ => ReadBy::Reactor,
        };
        Dial::new(self.connector(), self.0.target.clone(), opening, read_by, attach)
    }

    fn step(dial: &Dial) -> String {
        dial.step()
    }

    fn waits_for(&self, connection: Option<ConnectionId>) {
        WAITED_FOR.set(connection);
    }

    #[cfg(feature = "tokio")]
    fn uses(&self, connection: &Arc<Connection>) {
        if let (Reader::Executor, Ok(runtime)) =
            (self.reader(), tokio::runtime::Handle::try_current())
        {
            super::tokio_reader::add_runtime(&runtime, connection, &self.0.threads.reactor);
        }
    }

    fn watch(&self, lease: &Arc<Lease>) -> Watch {
        let alarm = Arc::new(LeaseAlarm { lease: lease.clone(), state: Mutex::default() });
        let timer = self.0.threads.timer.clone();
        let entry = timer.ring_at(lease.deadline(), alarm.clone());
        let mut state = lock(&alarm.state);
        // The timer may already have rescheduled the alarm.
        if let AlarmState::Unknown = *state {
            *state = AlarmState::At(entry);
        }
        drop(state);
        Watch { alarm, timer }
    }

    fn report(&self, event: Event) {
        telemetry::report(event);
    }

    fn address(&self) -> String {
        self.0.target.to_string()
    }

    fn at(&self, address: &str) -> Self {
        let Inner { threads, target, reader, warnings } = &*self.0;
        let (Target::Node(near, members), Some((host, port))) = (target, address.rsplit_once(':'))
        else {
            return self.clone();
        };
        let Endpoint::Tcp(here) = &near.endpoint else { return self.clone() };
        // A node that does not know its own host name sends an empty one, so use the current host.
        // The host `?` (unknown) is kept, so that connecting fails with an explanation.
        let host = if host.is_empty() { here.host.clone() } else { host.to_owned() };
        let endpoint = Endpoint::Tcp(HostPort { host, port: port.parse().unwrap_or(here.port) });
        let there = Address { endpoint, access: near.access.clone() };
        let target = Target::Node(Arc::new(there), members.clone());
        let (threads, reader, warnings) = (threads.clone(), reader.clone(), warnings.clone());
        Self(Arc::new(Inner { threads, target, reader, warnings }))
    }
}

/// Signals the loss of a lock at the lease's deadline, from the timer's thread.
pub(crate) struct Watch {
    alarm: Arc<LeaseAlarm>,
    timer: Timer,
}

struct LeaseAlarm {
    lease: Arc<Lease>,
    state: Mutex<AlarmState>,
}

/// The alarm's current timer entry, which changes when the timer reschedules it after a renewal.
#[derive(Default)]
enum AlarmState {
    #[default]
    Unknown,
    At(Entry),
    Cancelled,
}

impl Alarm for LeaseAlarm {
    fn ring(&self, now: Instant) -> Option<Instant> {
        let Self { lease, .. } = self;
        match lease.expire(now) {
            Err(deadline) => Some(deadline),
            Ok(None) => None,
            Ok(Some(reason)) => {
                let kind = EventKind::Lost { reason, fence: lease.fence };
                let (key, label) = (lease.keys.lock.clone(), lease.label.clone());
                telemetry::report_from_timer(Event { key, label, kind });
                None
            }
        }
    }

    fn moved(&self, to: Entry) -> bool {
        let mut state = lock(&self.state);
        let is_wanted = !matches!(*state, AlarmState::Cancelled);
        if is_wanted {
            *state = AlarmState::At(to);
        }
        is_wanted
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // Unlock `alarm.state` before calling `remove`, to avoid a deadlock: the timer calls
        // `moved` while it holds the lock that `remove` takes.
        let state = std::mem::replace(&mut *lock(&self.alarm.state), AlarmState::Cancelled);
        if let AlarmState::At(entry) = state {
            self.timer.remove(entry);
        }
    }
}
