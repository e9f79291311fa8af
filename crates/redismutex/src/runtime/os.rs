//! Implements the engine's `Env` trait with real connections, the system's clock and the timer.

use super::telemetry;
use crate::net::config::{AccessConfig, Endpoint, HostPort, ServerAddress};
use crate::net::connection::{ActiveReader, Connection};
use crate::net::connector::Connector;
use crate::net::connector::warnings::Warnings;
use crate::net::dial::DialTarget;
use crate::net::dial::attempt::{AttachCallback, ConnectAttempt};
use crate::net::link::Link;
use crate::sys::clock;
use crate::sys::process::OwnerProcess;
use crate::sys::sleep::Sleep;
use crate::sys::threads::Threads;
use crate::sys::timer::{Alarm, Timer, TimerKey};
use redismutex_core::engine::{
    ConnectOptions, DialStage, Env, Event, EventKind, Lane, Lease, Reply,
};
use redismutex_core::protocol::{Fault, Key, Value};
use redismutex_core::sync::{Mutex, lock};
use redismutex_core::{ConnectionId, Instant, TimeLimits};
use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;

/// Creates the callback that registers a new connection with an external event loop.
pub(crate) type AttachFactory = Arc<dyn Fn() -> AttachCallback + Send + Sync>;

/// Who reads the connections that carry callers' requests.
#[derive(Clone)]
pub(crate) enum ReaderChoice {
    /// The blocked callers.
    Waiters,
    Reactor,
    /// The caller's tokio runtime, or the reactor's thread for other executors.
    Executor,
    /// An external event loop, such as asyncio's.
    External(AttachFactory),
}

thread_local! {
    /// The connection that this thread's current future awaits.
    static WAITED_FOR: Cell<Option<ConnectionId>> = const { Cell::new(None) };
}

pub(crate) fn waited_for() -> Option<ConnectionId> {
    WAITED_FOR.get()
}

/// The engine's [`Env`] for one server.
#[derive(Clone)]
pub(crate) struct OsEnv(Arc<OsEnvInner>);

#[derive(Clone)]
struct OsEnvInner {
    threads: Arc<Threads>,
    target: DialTarget,
    reader: ReaderChoice,
    /// Shared by the nodes of a cluster.
    warnings: Arc<Warnings>,
    /// Shared by all servers of a mutex.
    link: Arc<Link>,
}

impl OsEnv {
    pub(crate) fn new(
        threads: Arc<Threads>,
        target: DialTarget,
        reader: ReaderChoice,
        link: Arc<Link>,
    ) -> Self {
        let warnings = Arc::new(Warnings::new(|fault| {
            let key = Key::new(b"");
            let label = "".into();
            telemetry::report(Event { key, label, kind: EventKind::Degraded(fault) });
        }));
        Self(Arc::new(OsEnvInner { threads, target, reader, warnings, link }))
    }

    fn with_target(&self, target: DialTarget) -> Self {
        Self(Arc::new(OsEnvInner { target, ..(*self.0).clone() }))
    }

    pub(crate) fn connector(&self, lane: Lane) -> Connector {
        Connector::new(&self.0.threads, self.0.warnings.clone(), self.0.link.clone(), lane)
    }

    #[cfg(feature = "blocking")]
    pub(crate) fn sentinels(&self) -> Option<Arc<crate::net::sentinel::SentinelClient>> {
        let DialTarget::Sentinel(sentinels) = &self.0.target else { return None };
        Some(sentinels.clone())
    }

    pub(crate) fn threads(&self) -> &Threads {
        &self.0.threads
    }

    pub(crate) fn reader(&self) -> &ReaderChoice {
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
    type Dial = ConnectAttempt;
    type Sleep = Sleep;
    type Watch = DeadlineWatch;

    fn now(&self) -> Instant {
        clock::now()
    }

    fn sleep_until(&self, when: Instant) -> Sleep {
        Sleep::new(when, self.0.threads.timer.clone())
    }

    fn limits(&self) -> TimeLimits {
        self.0.link.limits()
    }

    fn dial(&self, opening: ConnectOptions) -> ConnectAttempt {
        let attach = match (opening.lane, &self.0.reader) {
            (Lane::Callers, ReaderChoice::External(driver)) => Some(driver()),
            #[cfg(feature = "tokio")]
            (Lane::Callers, ReaderChoice::Executor) => {
                super::tokio_reader::attach_to_current(&self.0.threads.reactor)
            }
            _ => None,
        };
        let read_by = match (opening.lane, &self.0.reader) {
            _ if attach.is_some() => ActiveReader::External,
            (Lane::Callers, ReaderChoice::Waiters) => ActiveReader::Waiters,
            _ => ActiveReader::Reactor,
        };
        let connector = self.connector(opening.lane);
        ConnectAttempt::new(connector, self.0.target.clone(), opening, read_by, attach)
    }

    fn fetches_logins(&self) -> bool {
        self.0.target.access().credentials.as_ref().is_some_and(|fetcher| fetcher.is_costly())
    }

    fn step(dial: &ConnectAttempt) -> String {
        dial.step()
    }

    fn last_reply(dial: &ConnectAttempt) -> Option<Instant> {
        dial.last_reply()
    }

    fn looked_up(dial: &ConnectAttempt) -> Option<Instant> {
        dial.looked_up()
    }

    fn wrong_setting(dial: &ConnectAttempt) -> Option<Fault> {
        dial.wrong_setting()
    }

    fn stage(dial: &ConnectAttempt) -> DialStage {
        dial.stage()
    }

    fn waits_for(&self, connection: Option<ConnectionId>) {
        WAITED_FOR.set(connection);
    }

    #[cfg(feature = "tokio")]
    fn uses(&self, connection: &Arc<Connection>) {
        if let (ReaderChoice::Executor, Ok(runtime)) =
            (self.reader(), tokio::runtime::Handle::try_current())
        {
            super::tokio_reader::add_runtime(&runtime, connection, &self.0.threads.reactor);
        }
    }

    fn watch(&self, lease: &Arc<Lease>) -> DeadlineWatch {
        let alarm = Arc::new(LeaseAlarm { lease: lease.clone(), state: Mutex::default() });
        let timer = self.0.threads.timer.clone();
        let entry = timer.ring_at(lease.deadline(), alarm.clone());
        let mut state = lock(&alarm.state);
        // Keep the state if the timer has already rescheduled the alarm and stored a newer key.
        if let AlarmState::Unknown = *state {
            *state = AlarmState::At(entry);
        }
        drop(state);
        DeadlineWatch { alarm, timer }
    }

    fn report(&self, event: Event) {
        telemetry::report(event);
    }

    fn address(&self) -> String {
        self.0.target.to_string()
    }

    fn at(&self, address: &str) -> Self {
        let DialTarget::Node(near, members) = &self.0.target else { return self.clone() };
        let Endpoint::Tcp(here) = &near.endpoint else { return self.clone() };
        let Some((host, port)) = address.rsplit_once(':') else { return self.clone() };
        // A node that does not know its own host name sends an empty one, so use the current host.
        // The host `?` (unknown) is kept, so that connecting fails with an explanation.
        let host = if host.is_empty() { here.host.clone() } else { host.to_owned() };
        let endpoint = Endpoint::Tcp(HostPort { host, port: port.parse().unwrap_or(here.port) });
        let access = AccessConfig { is_announced: true, ..near.access.clone() };
        let there = ServerAddress { endpoint, access };
        self.with_target(DialTarget::Node(Arc::new(there), members.clone()))
    }

    fn look_up_seeds(&self) -> Option<Reply> {
        let DialTarget::Node(address, members) = self.0.target.clone() else { return None };
        let lookup = address.access.seed_lookup.clone()?;
        let connector = self.connector(Lane::Background);
        let (slot, reply) = Reply::new();
        self.0.threads.reactor.spawn(async move {
            let nodes = connector.run_blocking(&address, "the client's nodes", move || lookup());
            let nodes = nodes.await.unwrap_or_default().into_iter();
            members.on_lookup(nodes.map(|(host, port)| HostPort { host, port }).collect());
            slot.fill(Ok(Value::Nil), clock::now());
        });
        Some(reply)
    }

    fn seeds(&self) -> Vec<Self> {
        let DialTarget::Node(first, members) = &self.0.target else { return Vec::new() };
        let seed = |host| {
            let address =
                ServerAddress { endpoint: Endpoint::Tcp(host), access: first.access.clone() };
            self.with_target(DialTarget::Node(Arc::new(address), members.clone()))
        };
        members.seeds().into_iter().map(seed).collect()
    }

    fn replica_at(&self, address: &str) -> Self {
        if matches!(self.0.target, DialTarget::Node(..)) {
            return self.at(address);
        }
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        let endpoint =
            Endpoint::Tcp(HostPort { host: host.into(), port: port.parse().unwrap_or(0) });
        // Without batches the handshake asks no more than INFO of a server that may be a stranger.
        let batch = Some(false);
        let access =
            AccessConfig { accepts_replica: true, batch, ..self.0.target.access().clone() };
        self.with_target(DialTarget::Server(Arc::new(ServerAddress { endpoint, access })))
    }

    fn client_name(&self) -> String {
        let program = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
        let program = program.file_name().unwrap_or_default().display();
        format!("{}:{} {program}", crate::sys::host::name(), std::process::id())
    }
}

/// Signals the loss of a lock at the lease's deadline, from the timer's thread.
pub(crate) struct DeadlineWatch {
    alarm: Arc<LeaseAlarm>,
    timer: Timer,
}

/// The timer callback that ends a lease at its deadline and reports the loss.
struct LeaseAlarm {
    lease: Arc<Lease>,
    state: Mutex<AlarmState>,
}

/// Whether a lease's alarm is set in the timer.
#[derive(Default)]
enum AlarmState {
    /// The timer has not returned the alarm's key yet.
    #[default]
    Unknown,
    /// The key changes when a renewal has moved the deadline.
    At(TimerKey),
    Cancelled,
}

impl Alarm for LeaseAlarm {
    fn watches(&self, key: &[u8], token: &str) -> bool {
        self.lease.holds(key, token)
    }

    fn ring(&self, now: Instant) -> Option<Instant> {
        let lease = &self.lease;
        match lease.expire(now) {
            Err(deadline) => Some(deadline),
            Ok(None) => None,
            Ok(Some(reason)) => {
                let kind = EventKind::Lost { reason, fence: lease.fence };
                let key = lease.keys.lock.clone();
                let label = lease.label.clone();
                telemetry::report(Event { key, label, kind });
                None
            }
        }
    }

    fn moved(&self, to: TimerKey) -> bool {
        let mut state = lock(&self.state);
        let is_wanted = !matches!(*state, AlarmState::Cancelled);
        if is_wanted {
            *state = AlarmState::At(to);
        }
        is_wanted
    }
}

impl Drop for DeadlineWatch {
    fn drop(&mut self) {
        // Unlock `alarm.state` before calling `remove`, to avoid a deadlock: the timer calls
        // `moved` while it holds the lock that `remove` takes.
        let state = std::mem::replace(&mut *lock(&self.alarm.state), AlarmState::Cancelled);
        if let AlarmState::At(entry) = state {
            self.timer.remove(entry);
        }
    }
}
