//! The threads of one process, and the bounds that the manual gives their calls.

use super::calls::Calls;
use super::{LOCKING, TAGS};
use crate::dice::Dice;
use crate::support::{AnyMutex, Executor, Guard, Kind, Mutex, RENEWED_LEASE, ms};
use redismutex::{Error, RedisMutex, blocking};
use redismutex_testkit::{PATIENCE, child};
use std::path::Path;
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};
use std::{env, thread};

const BLOCK_TIME: Duration = Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Each reply gives a call another `reply_timeout`, up to five in all (`guarantees.md`). The last
/// second is for a busy machine.
const REQUEST_BOUND: Duration = Duration::from_secs(5 * REPLY_TIMEOUT.as_secs() + 1);
/// `lead` has no bound of its own, so its caller gives up after this time.
const CAMPAIGN: Duration = Duration::from_secs(3);

/// What a thread does over and over. Each returns whether it has had its lock to the end.
type Role = fn(&Caller, &mut Dice) -> bool;

/// The threads of each shard.
const ROLES: [Role; 8] = [
    Caller::hold,
    Caller::wait,
    Caller::wait,
    Caller::wait,
    Caller::try_once,
    Caller::try_once,
    Caller::lead,
    Caller::lead,
];

/// Runs all threads until the file `$HEALED` exists, and each has had a lock since.
pub(super) fn run(kind: Kind) {
    let healed = env::var("HEALED").unwrap();
    let mutex = mutex(kind, &env::var("URLS").unwrap());
    let calls = Calls::watched();
    let started = Barrier::new(TAGS.len() * ROLES.len());
    let play = |tag: &str, role: Role| {
        let prefix = format!("{tag}:{kind:?}");
        let caller = Caller { mutex: mutex.clone(), calls: calls.clone(), prefix };
        let mut dice = Dice::new();
        let mut turn = || {
            thread::sleep(ms(dice.below(100)));
            role(&caller, &mut dice)
        };
        while !turn() {}
        if started.wait().is_leader() {
            child::say(LOCKING);
        }
        while !Path::new(&healed).exists() {
            turn();
        }
        calls.within("a lock after the faults", PATIENCE, || while !turn() {});
    };
    thread::scope(|scope| {
        for tag in TAGS {
            for role in ROLES {
                scope.spawn(move || play(tag, role));
            }
        }
    });
    calls.report();
}

fn mutex(kind: Kind, urls: &str) -> Mutex {
    let mut urls = urls.split(' ');
    let first = RedisMutex::builder(urls.next().unwrap());
    let builder = urls
        .fold(first, |builder, url| builder.node(url))
        .expiry(RENEWED_LEASE)
        .longest_lease(RENEWED_LEASE)
        .block_time(BLOCK_TIME)
        .reply_timeout(REPLY_TIMEOUT);
    let executor = match kind {
        // Its tasks should meet on several threads.
        Kind::Async => Executor::Runtime(tokio::runtime::Runtime::new().unwrap().into()),
        Kind::Blocking => Executor::CallersThread,
    };
    Mutex { executor, any: AnyMutex::new(kind, builder) }
}

struct Caller {
    mutex: Mutex,
    calls: Arc<Calls>,
    prefix: String,
}

impl Caller {
    /// Outlasts the first lease, which only a living watchdog allows.
    fn hold(&self, _: &mut Dice) -> bool {
        let Some(guard) = self.acquire("held") else { return false };
        let wait = || guard.lost_within(RENEWED_LEASE);
        let is_lost = self.calls.within("lost", RENEWED_LEASE + REQUEST_BOUND, wait);
        self.release(guard) && !is_lost
    }

    fn wait(&self, dice: &mut Dice) -> bool {
        let Some(guard) = self.acquire("contended") else { return false };
        thread::sleep(ms(dice.below(60)));
        self.release(guard)
    }

    fn try_once(&self, dice: &mut Dice) -> bool {
        let key = format!("{}:free:{}", self.prefix, dice.below(100));
        let mutex = self.mutex.clone().block(Duration::ZERO);
        let tried = self.calls.within("try", REQUEST_BOUND, || mutex.acquire(&key));
        let Some(guard) = unless_failed(tried) else { return false };
        self.calls.within("drop", REQUEST_BOUND, || drop(guard));
        true
    }

    fn lead(&self, dice: &mut Dice) -> bool {
        let key = format!("{}:leader", self.prefix);
        let term = ms(dice.below(1000));
        let end = Instant::now() + CAMPAIGN;
        let led =
            self.calls.within("lead", CAMPAIGN + term + REQUEST_BOUND, || match &self.mutex.any {
                AnyMutex::Async(mutex) => self.mutex.executor.block_on(async {
                    let leading = mutex.lead(&key, |_| tokio::time::sleep(term));
                    tokio::time::timeout(CAMPAIGN, leading).await.unwrap_or(Err(Error::Interrupted))
                }),
                AnyMutex::Blocking(mutex) => blocking::interruptible(
                    move || Instant::now() >= end,
                    || mutex.lead(&key, |guard| _ = guard.lost_within(term)),
                ),
            });
        unless_failed(led).is_some()
    }

    fn acquire(&self, name: &str) -> Option<Guard> {
        let acquire = || self.mutex.acquire(&format!("{}:{name}", self.prefix));
        unless_failed(self.calls.within("acquire", BLOCK_TIME + REQUEST_BOUND, acquire))
    }

    fn release(&self, guard: Guard) -> bool {
        unless_failed(self.calls.within("release", REQUEST_BOUND, || guard.release())).is_some()
    }
}

/// `None` for the errors that a fault or a rival can cause.
fn unless_failed<T>(outcome: Result<T, Error>) -> Option<T> {
    use Error::{BlockTimeExceeded, Interrupted, Lost, Unavailable};
    match outcome {
        Ok(value) => Some(value),
        Err(BlockTimeExceeded { .. } | Interrupted | Lost { .. } | Unavailable { .. }) => None,
        Err(other) => panic!("{other}"),
    }
}
