//! Shared helpers: one interface to the async and the blocking API, and a server behind a proxy.

#![allow(dead_code, unused_macros, unused_imports, reason = "no test program uses all of it")]

mod any_api;

pub(crate) use any_api::{AnyGuard, AnyMutex, Kind};
use redismutex::{Builder, Error, RedisMutex};
use redismutex_testkit::proxy::Matcher;
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Proxy, Server, eventually};
pub(crate) use redismutex_testkit::{RENEWED_LEASE, ms, within};
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// Runs the calls of [`AnyMutex`] and [`AnyGuard`] for a test without a runtime.
#[derive(Clone)]
pub(crate) enum Executor {
    /// Has a thread of its own, as in a service: what runs in the background goes on between the
    /// steps of a test.
    Runtime(Arc<Runtime>),
    /// The blocking API must work without a runtime.
    CallersThread,
}

impl Executor {
    fn of(kind: Kind) -> Self {
        match kind {
            Kind::Async => {
                let mut runtime = tokio::runtime::Builder::new_multi_thread();
                Self::Runtime(runtime.worker_threads(1).enable_all().build().unwrap().into())
            }
            Kind::Blocking => Self::CallersThread,
        }
    }

    pub(crate) fn block_on<T>(&self, call: impl Future<Output = T>) -> T {
        match self {
            Self::Runtime(runtime) => runtime.block_on(call),
            Self::CallersThread => match pin!(call).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(outcome) => outcome,
                Poll::Pending => panic!("a blocking call has suspended"),
            },
        }
    }
}

/// A mutex of either API, whose calls block.
#[derive(Clone)]
pub(crate) struct Mutex {
    pub(crate) executor: Executor,
    pub(crate) any: AnyMutex,
}

/// A guard of either API, whose calls block.
pub(crate) struct Guard {
    executor: Executor,
    any: AnyGuard,
}

impl Mutex {
    /// Does not connect yet.
    pub(crate) fn new(kind: Kind, url: String) -> Self {
        Self::built(kind, RedisMutex::builder(url))
    }

    pub(crate) fn built(kind: Kind, builder: Builder) -> Self {
        let executor = Executor::of(kind);
        Self { any: executor.block_on(async { AnyMutex::new(kind, builder) }), executor }
    }

    pub(crate) fn with(self, change: impl FnOnce(AnyMutex) -> AnyMutex) -> Self {
        Self { any: change(self.any), ..self }
    }

    /// With a lease and a block time that no stall ends.
    pub(crate) fn patient(self) -> Self {
        self.expiry(LONG_LEASE).block(PATIENCE)
    }

    pub(crate) fn expiry(self, expiry: Duration) -> Self {
        self.with(|it| it.with_expiry(expiry))
    }

    pub(crate) fn block(self, block: Duration) -> Self {
        self.with(|it| it.with_block_time(block))
    }

    pub(crate) fn delay(self, delay: Duration) -> Self {
        self.with(|it| it.with_delay(delay))
    }

    pub(crate) fn no_renewal(self) -> Self {
        self.with(|it| it.with_renew(false))
    }

    pub(crate) fn wait_trouble(&self, key: &str) -> Option<String> {
        self.any.wait_trouble(key)
    }

    pub(crate) fn acquire(&self, key: &str) -> Result<Guard, Error> {
        self.executor.block_on(self.any.acquire(key)).map(|any| self.guard(any))
    }

    pub(crate) fn try_acquire(&self, key: &str) -> Result<Option<Guard>, Error> {
        Ok(self.executor.block_on(self.any.try_acquire(key))?.map(|any| self.guard(any)))
    }

    fn guard(&self, any: AnyGuard) -> Guard {
        Guard { executor: self.executor.clone(), any }
    }

    /// Acquires in a thread of its own.
    pub(crate) fn acquiring(&self, key: &'static str) -> Acquiring {
        let this = self.clone();
        Acquiring(thread::spawn(move || {
            let outcome = this.acquire(key);
            (outcome, Instant::now())
        }))
    }
}

pub(crate) struct Acquiring(thread::JoinHandle<(Result<Guard, Error>, Instant)>);

impl Acquiring {
    /// How it ended, and when.
    pub(crate) fn end(self) -> (Result<Guard, Error>, Instant) {
        self.0.join().unwrap()
    }

    /// The guard, and how long after `since` it came.
    pub(crate) fn guard_after(self, since: Instant) -> (Guard, Duration) {
        let (outcome, when) = self.end();
        (outcome.unwrap(), when.saturating_duration_since(since))
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.is_finished()
    }
}

impl Deref for Guard {
    type Target = AnyGuard;

    fn deref(&self) -> &AnyGuard {
        &self.any
    }
}

impl Guard {
    /// Waits until a renewal has moved the deadline. Panics if the lock is lost first.
    #[track_caller]
    pub(crate) fn await_renewal(&self) {
        await_renewal(|| self.remaining());
    }

    pub(crate) fn lost_within(&self, patience: Duration) -> bool {
        self.executor.block_on(self.any.lost_within(patience))
    }

    pub(crate) fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        self.executor.block_on(self.any.extend(expiry))
    }

    pub(crate) fn release(self) -> Result<(), Error> {
        self.executor.block_on(self.any.release())
    }

    pub(crate) fn leak(self) {
        self.any.leak();
    }
}

/// Finds two that hold a lock at the same moment, by what their guards say.
#[derive(Default)]
pub(crate) struct Turns(std::sync::Mutex<Vec<(Instant, Instant)>>);

impl Turns {
    /// Acquires in a thread of its own, and holds for `long` at most.
    pub(crate) fn take_one(
        self: Arc<Self>,
        mutex: Mutex,
        key: &'static str,
        long: Duration,
    ) -> thread::JoinHandle<()> {
        thread::spawn(move || {
            let guard = mutex.acquire(key).unwrap();
            self.hold(&guard, long);
            // It may have been lost by now, which harms nobody.
            drop(guard.release());
        })
    }

    /// Holds for `long`, or until the guard says that it is over.
    pub(crate) fn hold(&self, guard: &Guard, long: Duration) {
        let begun = Instant::now();
        let mut proved = begun;
        loop {
            // Read before the guard is asked: it was valid until then at least, however late this
            // thread runs.
            let now = Instant::now();
            if !guard.is_valid() || now > begun + long {
                break;
            }
            proved = now;
            thread::sleep(ms(2));
        }
        self.0.lock().unwrap().push((begun, proved));
    }

    pub(crate) fn assert_one_at_a_time(&self, taken: usize) {
        let mut turns = self.0.lock().unwrap().clone();
        turns.sort();
        assert_eq!(turns.len(), taken);
        for pair in turns.windows(2) {
            assert!(pair[0].1 <= pair[1].0, "two held it at the same moment: {turns:?}");
        }
    }
}

/// A server, a look into it, and a proxy before it.
pub(crate) struct Bench {
    pub(crate) kind: Kind,
    pub(crate) proxy: Proxy,
    pub(crate) admin: Admin,
    pub(crate) server: Server,
}

impl Bench {
    pub(crate) fn new(kind: Kind) -> Self {
        Self::on(kind, Server::start())
    }

    pub(crate) fn on(kind: Kind, server: Server) -> Self {
        Self { kind, proxy: Proxy::start(server.address()), admin: server.admin(), server }
    }

    /// A patient mutex behind the proxy, which may be silent: `reply_timeout` has its default.
    pub(crate) fn mutex(&self) -> Mutex {
        Mutex::new(self.kind, self.proxy.bare_url()).patient()
    }

    /// A patient mutex that the proxy does not disturb.
    pub(crate) fn direct(&self) -> Mutex {
        Mutex::new(self.kind, self.server.url()).patient()
    }

    /// How many requests the proxy has logged besides the [`readings`] and the declarations, which
    /// come by time. Panics if the readings are more than one a second since `begun`.
    #[track_caller]
    pub(crate) fn requests_besides_readings(&self, begun: Instant) -> usize {
        let readings = self.proxy.requests_matching(&readings());
        assert!(readings as u64 <= 1 + begun.elapsed().as_secs(), "{readings} readings");
        let is_declaration =
            |args: &[Vec<u8>]| args.get(3).is_some_and(|key| key.ends_with(b"}:leases"));
        let declarations = self.proxy.requests_matching(&Matcher::test(is_declaration));
        self.proxy.log().len() - readings - declarations
    }

    /// Waits until `count` waiters stand in the queue of `key`.
    pub(crate) fn queued(&self, key: &str, count: i64) {
        let queue = format!("redismutex:{{{key}}}:queue");
        let there = || self.admin.cmd(&["ZCARD", &queue]).int() == Some(count);
        assert!(within(PATIENCE, there), "there are never {count} in the queue");
    }

    /// Whether `key` goes away long before a `LONG_LEASE` would end.
    pub(crate) fn is_released(&self, key: &str) -> bool {
        self.gone_within(key, LONG_LEASE / 2)
    }

    pub(crate) fn gone_within(&self, key: &str, patience: Duration) -> bool {
        within(patience, || !self.admin.exists(key))
    }
}

/// Waits until the `remaining` time of a lease grows. Panics if the lease ends first.
#[track_caller]
pub(crate) fn await_renewal(remaining: impl Fn() -> Duration) {
    eventually(redismutex_testkit::next_renewal(remaining));
}

/// Scripts with this number of keys and arguments: that tells them apart.
fn script(keys: &'static str, arguments: std::ops::RangeInclusive<usize>) -> Matcher {
    Matcher::test(move |args| {
        let is_script = args.first().is_some_and(|name| name.starts_with(b"EVAL"));
        let count: usize = keys.parse().unwrap();
        is_script
            && args.get(2).is_some_and(|number| number == keys.as_bytes())
            && arguments.contains(&(args.len().saturating_sub(3 + count)))
    })
}

pub(crate) fn acquire_requests() -> Matcher {
    script("4", 4..=7)
}

pub(crate) fn release_requests() -> Matcher {
    script("4", 1..=2)
}

/// The readings of a primary's replicas, in either form. They come by time, not by request.
pub(crate) fn readings() -> Matcher {
    Matcher::test(|args| match args {
        [command, section] => command == b"INFO" && section == b"replication",
        [command, _, _, key, ..] => command == b"EVAL" && key == b"redismutex:{0}:cut",
        _ => false,
    })
}

/// Renewals and extensions.
pub(crate) fn extend_requests() -> Matcher {
    Matcher::test(|args| is_renewal(args) || is_extension(args))
}

pub(crate) fn renewals() -> Matcher {
    Matcher::test(is_renewal)
}

/// EVALSHA, a digest, four keys and three arguments.
fn is_extension(args: &[Vec<u8>]) -> bool {
    args.len() == 10 && args[2] == b"4"
}

/// EVALSHA, a digest, two keys and three arguments.
fn is_renewal(args: &[Vec<u8>]) -> bool {
    args.len() == 8 && args[2] == b"2"
}

/// Runs a test on both APIs, at the same time: such tests mostly wait.
pub(crate) fn on_both(test: fn(Kind)) {
    thread::scope(|scope| {
        let run = |kind| {
            let builder = thread::Builder::new().name(format!("{kind:?} API"));
            builder.spawn_scoped(scope, move || test(kind)).unwrap()
        };
        let apis = [Kind::Async, Kind::Blocking].map(run);
        let failed = apis.map(|api| api.join().is_err());
        assert_eq!(failed, [false; 2], "[async, blocking]: see above");
    });
}

/// Makes tests, for both APIs, of functions that take a [`Kind`].
macro_rules! on_both_apis {
    ($($name:ident)*) => {
        mod on_both_apis {
            $(#[test] fn $name() { crate::support::on_both(super::$name); })*
        }
    };
}
pub(crate) use on_both_apis;
