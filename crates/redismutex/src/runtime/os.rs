//! `Env` for the operating system.

use super::telemetry;
use crate::net::config::{Address, HostPort, Place};
use crate::net::connection::{Connection, ReadBy};
use crate::net::connector::Connector;
use crate::net::connector::warnings::Warnings;
use crate::net::dial::Target;
use crate::net::dial::attempt::{Attach, Dial};
use crate::sys::clock;
use crate::sys::process::Origin;
use crate::sys::sleep::Sleep;
use crate::sys::threads::Threads;
use crate::sys::timer::{Alarm, Entry, Timer};
use redismutex_core::engine::{ConnectOptions, Env, Event, EventKind, Lane, Lease, lock};
use redismutex_core::protocol::Key;
use redismutex_core::{ConnectionId, Instant};
use std::cell::Cell;
use std::sync::{Arc, Mutex};

/// Gives what hands a connection to the event loop that reads it.
pub(crate) type Driver = Arc<dyn Fn() -> Attach + Send + Sync>;

/// Who reads the connections of callers.
#[derive(Clone)]
pub(crate) enum Reader {
    /// The threads that wait.
    Waiters,
    /// The reactor's thread.
    Reactor,
    /// The tokio runtime in which a connection is wanted; the reactor's thread for other executors.
    Executor,
    /// An event loop outside.
    External(Driver),
}

impl Reader {
    /// A waiting thread cannot read several connections: the reactor does it.
    pub(crate) fn of_several(self) -> Self {
        if matches!(self, Self::Waiters) { Self::Reactor } else { self }
    }
}

thread_local! {
    /// The connection that the future waits for which this thread polls.
    static WAITED_FOR: Cell<Option<ConnectionId>> = const { Cell::new(None) };
}

/// The id of the connection that the future waits for which this thread polled last.
pub(crate) fn waited_for() -> Option<ConnectionId> {
    WAITED_FOR.get()
}

/// The way to one server, and the clock.
#[derive(Clone)]
pub(crate) struct Os(Arc<Inner>);

struct Inner {
    threads: Arc<Threads>,
    target: Target,
    reader: Reader,
    /// Shared by the nodes of a cluster.
    warnings: Arc<Warnings>,
}

impl Os {
    pub(crate) fn new(threads: Arc<Threads>, target: Target, reader: Reader) -> Self {
        let warnings = Arc::new(Warnings::new(|fault| {
            let (key, label) = (Key::new(b""), "".into());
            telemetry::report(Event { key, label, what: EventKind::Degraded(fault) });
        }));
        Self(Arc::new(Inner { threads, target, reader, warnings }))
    }

    pub(crate) fn connector(&self) -> Connector {
        Connector::new(&self.0.threads, self.0.warnings.clone())
    }

    pub(crate) fn threads(&self) -> &Threads {
        &self.0.threads
    }

    /// Who reads the connections of callers.
    pub(crate) fn reader(&self) -> &Reader {
        &self.0.reader
    }

    /// The process that made it.
    pub(crate) fn origin(&self) -> Origin {
        self.0.threads.origin
    }

    /// Whether this is the process that made it: a forked child must leave it alone.
    pub(crate) fn is_of_this_process(&self) -> bool {
        self.origin().is_here()
    }
}

impl Env for Os {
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
                super::tokio_reader::attach_here(&self.0.threads.reactor)
            }
            _ => None,
        };
        let read_by = match (opening.lane, &self.0.reader) {
            _ if attach.is_some() => ReadBy::Others,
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
            super::tokio_reader::read_too(&runtime, connection, &self.0.threads.reactor);
        }
    }

    fn watch(&self, lease: &Arc<Lease>) -> Watch {
        let alarm = Arc::new(Deadline { lease: lease.clone(), place: Mutex::default() });
        let timer = self.0.threads.timer.clone();
        let entry = timer.ring_at(lease.deadline(), alarm.clone());
        let mut place = lock(&alarm.place);
        // Unless the timer has moved it already.
        if let InTimer::Unknown = *place {
            *place = InTimer::At(entry);
        }
        drop(place);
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
        let Place::Tcp(here) = &near.place else { return self.clone() };
        // A server that does not know its own name leaves it out. `?` may be any host, so it stays,
        // and connecting to it fails.
        let host = if host.is_empty() { here.host.clone() } else { host.to_owned() };
        let place = Place::Tcp(HostPort { host, port: port.parse().unwrap_or(here.port) });
        let there = Address { place, access: near.access.clone() };
        let target = Target::Node(Arc::new(there), members.clone());
        let (threads, reader, warnings) = (threads.clone(), reader.clone(), warnings.clone());
        Self(Arc::new(Inner { threads, target, reader, warnings }))
    }
}

/// Tells of a lost lock at its deadline, whatever else goes on.
pub(crate) struct Watch {
    alarm: Arc<Deadline>,
    timer: Timer,
}

struct Deadline {
    lease: Arc<Lease>,
    place: Mutex<InTimer>,
}

/// Where an alarm stands with the timer, which moves it along when it finds that the lease was
/// renewed.
#[derive(Default)]
enum InTimer {
    #[default]
    Unknown,
    At(Entry),
    /// Nobody wants it any longer.
    Gone,
}

impl Alarm for Deadline {
    fn ring(&self, now: Instant) -> Option<Instant> {
        let Self { lease, .. } = self;
        match lease.expire(now) {
            Err(deadline) => Some(deadline),
            Ok(None) => None,
            Ok(Some(reason)) => {
                let what = EventKind::Lost { reason, fence: lease.fence };
                let (key, label) = (lease.keys.lock.clone(), lease.label.clone());
                telemetry::report_from_timer(Event { key, label, what });
                None
            }
        }
    }

    fn moved(&self, to: Entry) -> bool {
        let mut place = lock(&self.place);
        let is_wanted = !matches!(*place, InTimer::Gone);
        if is_wanted {
            *place = InTimer::At(to);
        }
        is_wanted
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // A statement of its own: the timer moves alarms under its lock, which `remove` takes.
        let place = std::mem::replace(&mut *lock(&self.alarm.place), InTimer::Gone);
        if let InTimer::At(entry) = place {
            self.timer.remove(entry);
        }
    }
}
