//! The loop of each child process: acquire, record how long the guard is valid, and release.

use crate::dice::Dice;
use crate::{EXPIRY, FAILOVER_EXPIRY};
use redismutex::blocking::RedisMutex as Blocking;
use redismutex::{Error, RedisMutex};
use redismutex_testkit::history::{Recorder, deadline_ns, now_ns};
use redismutex_testkit::{PATIENCE, child};
use std::time::Duration;

/// Two in each process, so that a lock also changes hands within one.
const TASKS: usize = 2;

/// What a process is told by its parent.
struct Orders {
    urls: Vec<String>,
    expiry: Duration,
    keys: Vec<String>,
    history: String,
    end_ns: u64,
    manner: String,
}

impl Orders {
    fn read() -> Self {
        let told = |name: &str| std::env::var(name).unwrap();
        Self {
            urls: told("URLS").split(' ').map(str::to_owned).collect(),
            expiry: Duration::from_millis(told("EXPIRY_MS").parse().unwrap()),
            keys: told("KEYS").split(',').map(str::to_owned).collect(),
            history: told("HISTORY"),
            end_ns: told("END_NS").parse().unwrap(),
            manner: told("MANNER"),
        }
    }

    fn are_over(&self) -> bool {
        now_ns() >= self.end_ns
    }

    /// Between two looks at a lock that is held. Where servers fail over, locks are held for long
    /// enough to live through it.
    fn pause(&self) -> Duration {
        Duration::from_millis(if self.expiry == FAILOVER_EXPIRY { 50 } else { 2 })
    }
}

/// Runs in a child process; does nothing elsewhere.
pub(crate) fn work() {
    let Some(api) = child::role() else { return };
    let orders = Orders::read();
    match (&*orders.manner, &*api) {
        ("honest", "async") => in_tasks(&orders),
        ("honest", _) => in_threads(&orders),
        (cheat, _) => cheats(&orders, cheat),
    }
}

/// A mutex of either API. Connecting is left to the first acquire, which tries again: the
/// connection may be cut under it.
macro_rules! mutex {
    ($api:ident, $orders:expr) => {{
        let (first, others) = $orders.urls.split_first().unwrap();
        let builder = others.iter().fold($api::builder(first), |builder, url| builder.node(url));
        let builder = builder.expiry($orders.expiry).longest_lease($orders.expiry);
        builder.block_time(PATIENCE).label(std::process::id().to_string()).build().unwrap()
    }};
}

/// Looks and pauses while holding; writes down what is believed at each look.
macro_rules! believe {
    ($note:expr, $dice:expr, $guard:expr, $sleep:expr) => {
        for _ in 0..=$dice.below(6) {
            if !$guard.is_valid() {
                $note.lost();
                break;
            }
            $note.believes(|| $guard.remaining());
            $sleep
        }
    };
}

fn in_threads(orders: &Orders) {
    let mutex = mutex!(Blocking, orders);
    child::say("ready");
    std::thread::scope(|scope| {
        for task in 0..TASKS {
            let mutex = &mutex;
            scope.spawn(move || {
                let (recorder, mut dice) =
                    (Recorder::append(&orders.history).unwrap(), Dice::new());
                for round in 0.. {
                    if orders.are_over() {
                        break;
                    }
                    let key: &String = dice.pick(&orders.keys);
                    let note = Note::new(&recorder, key, task, round);
                    let Some(guard) = note.outcome(mutex.acquire(key)) else { continue };
                    note.acquired(guard.fence(), || guard.remaining());
                    believe!(note, dice, guard, std::thread::sleep(orders.pause()));
                    note.released();
                    note.ended(guard.release());
                    std::thread::sleep(Duration::from_millis(dice.below(5)));
                }
            });
        }
    });
}

fn in_tasks(orders: &Orders) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mutex = mutex!(RedisMutex, orders);
        child::say("ready");
        tokio::join!(one_task(orders, &mutex, 0), one_task(orders, &mutex, 1));
    });
}

async fn one_task(orders: &Orders, mutex: &RedisMutex, task: usize) {
    let (recorder, mut dice) = (Recorder::append(&orders.history).unwrap(), Dice::new());
    for round in 0.. {
        if orders.are_over() {
            break;
        }
        let key: &String = dice.pick(&orders.keys);
        let note = Note::new(&recorder, key, task, round);
        let Some(guard) = note.outcome(mutex.acquire(key).await) else { continue };
        note.acquired(guard.fence(), || guard.remaining());
        believe!(note, dice, guard, tokio::time::sleep(orders.pause()).await);
        note.released();
        note.ended(guard.release().await);
        tokio::time::sleep(Duration::from_millis(dice.below(5))).await;
    }
}

/// The controls. `deaf` believes for longer than the lease and does not look at the clock; `greedy`
/// holds for longer than others should have to wait.
fn cheats(orders: &Orders, manner: &str) {
    let mutex = mutex!(Blocking, orders);
    let deaf = manner == "deaf";
    let mutex = if deaf { mutex.with_renew(false).with_block_time(EXPIRY) } else { mutex };
    child::say("ready");
    let recorder = Recorder::append(&orders.history).unwrap();
    for round in 0.. {
        // A process that starts late still has one turn.
        if round > 0 && orders.are_over() {
            break;
        }
        let note = Note::new(&recorder, &orders.keys[0], 0, round);
        let Ok(guard) = mutex.acquire(note.key) else {
            note.recorder.failed(note.key, &note.owner);
            continue;
        };
        let forever = || Duration::from_secs(3600);
        if deaf {
            note.acquired(guard.fence(), forever);
            std::thread::sleep(EXPIRY * 3 / 2);
        } else {
            note.acquired(guard.fence(), || guard.remaining());
            std::thread::sleep((EXPIRY + crate::GRACE) * 2 / 3);
            note.believes(|| guard.remaining());
        }
        note.released();
        let _ = guard.release();
    }
}

/// Notes about one attempt.
struct Note<'a> {
    recorder: &'a Recorder,
    key: &'a str,
    owner: String,
}

impl<'a> Note<'a> {
    fn new(recorder: &'a Recorder, key: &'a str, task: usize, round: usize) -> Self {
        let owner = format!("{task}-{round}");
        recorder.wait(key, &owner);
        Self { recorder, key, owner }
    }

    /// No disturbance is a reason for an acquisition to fail: all of them pass.
    fn outcome<G>(&self, outcome: Result<G, Error>) -> Option<G> {
        outcome
            .inspect_err(|error| {
                self.recorder.failed(self.key, &self.owner);
                child::say(&format!("failed: {error}"));
                // The parent keeps nothing of a process that it kills.
                eprintln!("failed: {error}");
            })
            .ok()
    }

    fn acquired(&self, fence: Option<redismutex::Fence>, remaining: impl Fn() -> Duration) {
        let fence = fence.map(u64::from);
        self.recorder.acquired(self.key, &self.owner, fence, Some(deadline_ns(remaining)));
    }

    fn believes(&self, remaining: impl Fn() -> Duration) {
        self.recorder.renewed(self.key, &self.owner, deadline_ns(remaining));
    }

    fn lost(&self) {
        self.recorder.lost(self.key, &self.owner);
    }

    fn released(&self) {
        self.recorder.released(self.key, &self.owner);
    }

    /// Lost is fair, after having been stopped; unknown is fair, after having been cut off.
    fn ended(&self, outcome: Result<(), Error>) {
        if let Err(error @ (Error::Config { .. } | Error::BlockTimeExceeded { .. })) = outcome {
            panic!("{}: a release cannot end like this: {error}", self.key);
        }
    }
}
