//! Shared helpers: one interface to the async and the blocking API, and a server behind a proxy.

#![allow(dead_code, unused_macros, unused_imports, reason = "no test program uses all of it")]

use redismutex::{Error, Fence, blocking};
use redismutex_testkit::proxy::Matcher;
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Proxy, Server, eventually, patient};
pub(crate) use redismutex_testkit::{RENEWED_LEASE, ms, within};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Async,
    Blocking,
}

/// A mutex of either API.
#[derive(Clone)]
pub(crate) enum Mutex {
    Async(Arc<Runtime>, redismutex::RedisMutex),
    Blocking(blocking::RedisMutex),
}

/// A guard of either API.
pub(crate) enum Guard {
    Async(Arc<Runtime>, redismutex::Guard),
    Blocking(blocking::Guard),
}

macro_rules! of_either {
    ($this:expr, $inner:ident => $body:expr) => {
        match $this {
            Self::Async(_, $inner) => $body,
            Self::Blocking($inner) => $body,
        }
    };
}

impl Mutex {
    /// Does not connect yet.
    pub(crate) fn new(kind: Kind, url: String) -> Self {
        match kind {
            Kind::Async => {
                // Threads of its own, as in a service: what runs in the background goes on between
                // the steps of a test.
                let runtime = tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(1)
                    .enable_all()
                    .build()
                    .unwrap();
                let built =
                    runtime.block_on(async { redismutex::RedisMutex::builder(url).build() });
                Self::Async(Arc::new(runtime), built.unwrap())
            }
            Kind::Blocking => Self::Blocking(blocking::RedisMutex::builder(url).build().unwrap()),
        }
    }

    pub(crate) fn with(
        self,
        change_async: impl FnOnce(redismutex::RedisMutex) -> redismutex::RedisMutex,
        change_blocking: impl FnOnce(blocking::RedisMutex) -> blocking::RedisMutex,
    ) -> Self {
        match self {
            Self::Async(runtime, mutex) => Self::Async(runtime, change_async(mutex)),
            Self::Blocking(mutex) => Self::Blocking(change_blocking(mutex)),
        }
    }

    /// With a lease and a block time that no stall ends.
    pub(crate) fn patient(self) -> Self {
        self.expiry(LONG_LEASE).block(PATIENCE)
    }

    pub(crate) fn expiry(self, expiry: Duration) -> Self {
        self.with(|it| it.with_expiry(expiry), |it| it.with_expiry(expiry))
    }

    pub(crate) fn block(self, block: Duration) -> Self {
        self.with(|it| it.with_block_time(block), |it| it.with_block_time(block))
    }

    pub(crate) fn delay(self, delay: Duration) -> Self {
        self.with(|it| it.with_delay(delay), |it| it.with_delay(delay))
    }

    pub(crate) fn no_renewal(self) -> Self {
        self.with(|it| it.with_renew(false), |it| it.with_renew(false))
    }

    pub(crate) fn wait_trouble(&self, key: &str) -> Option<String> {
        of_either!(self, mutex => mutex.wait_trouble(key)).map(|cause| cause.to_string())
    }

    pub(crate) fn acquire(&self, key: &str) -> Result<Guard, Error> {
        match self {
            Self::Async(runtime, mutex) => runtime
                .block_on(mutex.acquire(key))
                .map(|guard| Guard::Async(runtime.clone(), guard)),
            Self::Blocking(mutex) => mutex.acquire(key).map(Guard::Blocking),
        }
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

impl Guard {
    pub(crate) fn value(&self) -> &str {
        of_either!(self, guard => guard.value())
    }

    pub(crate) fn fence(&self) -> Option<Fence> {
        of_either!(self, guard => guard.fence())
    }

    pub(crate) fn is_valid(&self) -> bool {
        of_either!(self, guard => guard.is_valid())
    }

    pub(crate) fn remaining(&self) -> Duration {
        of_either!(self, guard => guard.remaining())
    }

    /// Waits until a renewal has moved the deadline. Panics if the lock is lost first.
    #[track_caller]
    pub(crate) fn await_renewal(&self) {
        await_renewal(|| self.remaining());
    }

    pub(crate) fn lost_within(&self, patience: Duration) -> bool {
        match self {
            Self::Async(runtime, guard) => {
                let lost = guard.lost();
                runtime.block_on(async { tokio::time::timeout(patience, lost).await.is_ok() })
            }
            Self::Blocking(guard) => guard.lost_within(patience),
        }
    }

    pub(crate) fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        match self {
            Self::Async(runtime, guard) => runtime.block_on(guard.extend(expiry)),
            Self::Blocking(guard) => guard.extend(expiry),
        }
    }

    pub(crate) fn release(self) -> Result<(), Error> {
        match self {
            Self::Async(runtime, guard) => runtime.block_on(guard.release()),
            Self::Blocking(guard) => guard.release(),
        }
    }

    pub(crate) fn leak(self) {
        of_either!(self, guard => guard.leak());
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
        Mutex::new(self.kind, self.proxy.url()).patient()
    }

    /// A patient mutex that the proxy does not disturb.
    pub(crate) fn direct(&self) -> Mutex {
        Mutex::new(self.kind, patient(self.server.url())).patient()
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

/// Renewals and extensions.
pub(crate) fn extend_requests() -> Matcher {
    Matcher::test(|args| is_renewal(args) || is_extension(args))
}

pub(crate) fn renewals() -> Matcher {
    Matcher::test(is_renewal)
}

/// EVALSHA, a digest, four keys and three arguments. To ask for the server's time, it has two empty
/// arguments more, and a 1.
fn is_extension(args: &[Vec<u8>]) -> bool {
    let asks_for_time = args.len() == 13 && args[10..] == [&b""[..], b"", b"1"];
    (args.len() == 10 || asks_for_time) && args[2] == b"4"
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
