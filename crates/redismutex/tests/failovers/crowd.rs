//! Workers that take locks in several ways, and record when they considered themselves holders.

use crate::plain_lock::Plain;
use crate::stage::{Shard, Stage};
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::history::{Overlap, Recorder, Report, check, deadline_ns, read};
use redismutex_testkit::{Rng, eventually, random_key};
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How many want each lock.
const WORKERS: usize = 2;
const LOOK: Duration = Duration::from_millis(20);
/// The defaults of redismutex, which the plain lock gets too.
pub(crate) const DEFAULT_LEASE: Duration = Duration::from_secs(7);
pub(crate) const DEFAULT_BLOCK_TIME: Duration = Duration::from_secs(5);

/// What the clients do while servers fail over.
pub(crate) struct Load {
    pub(crate) ways: &'static [Way],
    /// The expiry and `longest_lease`, and half the block time. `None` leaves all at the defaults.
    pub(crate) lease: Option<Duration>,
    /// The longest time for which a contended lock is held.
    pub(crate) longest_hold: Duration,
    /// The time between two acquires of never-used keys in one shard.
    pub(crate) probe_interval: Duration,
}

/// How the acquires of one or more clients went.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    granted: u64,
    /// The acquires that had no lock at the end of their block time.
    pub(crate) failed: u64,
    /// The longest time in which one shard granted no never-used key.
    pub(crate) longest_gap: Duration,
}

impl Tally {
    fn merge(self, other: Self) -> Self {
        Self {
            granted: self.granted + other.granted,
            failed: self.failed + other.failed,
            longest_gap: self.longest_gap.max(other.longest_gap),
        }
    }
}

/// The result for one way to lock. It is displayed as cells of a Markdown table.
pub(crate) struct Outcome {
    pub(crate) way: Way,
    /// The history of the contended locks.
    pub(crate) report: Report,
    pub(crate) tally: Tally,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { acquisitions, overlaps, .. } = &self.report;
        write!(f, "{} | {acquisitions} | {}", self.way.name(), overlaps.len())?;
        if let Some(longest) = overlaps.iter().map(Overlap::length).max() {
            write!(f, ", for up to {:.1} s", longest.as_secs_f64())?;
        }
        let Tally { granted, failed, longest_gap } = self.tally;
        write!(f, " | {:.2} s | {failed} of {}", longest_gap.as_secs_f64(), granted + failed)
    }
}

/// A way to lock. All of them meet the same failovers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// redismutex.
    Ours,
    /// The same, and a replica acknowledges each lease.
    OursAcknowledged,
    /// By a user who may not ask for the server's history: it grants at once after a failover.
    OursWithoutPause,
    /// What most libraries do.
    Plain,
    /// The same, and a replica confirms each grant.
    PlainWait,
}

impl Way {
    pub(crate) const ALL: [Self; 5] =
        [Self::Ours, Self::OursAcknowledged, Self::OursWithoutPause, Self::Plain, Self::PlainWait];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ours => "redismutex",
            Self::OursAcknowledged => "redismutex, `acknowledged_by(1)`",
            Self::OursWithoutPause => "redismutex without `INFO`, so without a pause",
            Self::Plain => "`SET NX PX`, renewed",
            Self::PlainWait => "`SET NX PX`, renewed, `WAIT 1` after each grant",
        }
    }

    fn lock(self, stage: &Stage, shard: &Shard, lease: Option<Duration>) -> Box<dyn Lock> {
        if !matches!(self, Self::Plain | Self::PlainWait) {
            let url = match self {
                Self::OursWithoutPause => stage.url_without_history(shard),
                _ => stage.url(shard),
            };
            let mut builder = RedisMutex::builder(url);
            if let Some(lease) = lease {
                builder = builder.expiry(lease).longest_lease(lease).block_time(lease * 2);
            }
            if self == Self::OursAcknowledged {
                builder = builder.acknowledged_by(1);
            }
            return Box::new(builder.build().unwrap());
        }
        Box::new(Plain {
            find: stage.finder(shard),
            lease: lease.unwrap_or(DEFAULT_LEASE),
            block_time: lease.map_or(DEFAULT_BLOCK_TIME, |lease| lease * 2),
            poll_interval: LOOK,
            waits: self == Self::PlainWait,
            connection: None,
        })
    }

    /// All mutexes of a process do their handshakes on one thread. On a busy machine, those time
    /// out if dozens begin at once, so each client takes a lock before the next one starts.
    fn connected_lock(
        self,
        stage: &Stage,
        shard: &Shard,
        lease: Option<Duration>,
    ) -> Box<dyn Lock> {
        let mut lock = self.lock(stage, shard, lease);
        eventually(|| lock.acquire(&self.new_key(shard)).map(Held::release).is_some());
        lock
    }

    /// A lock of this way alone.
    fn key(self, shard: &Shard) -> String {
        // Somebody else's record of the slot's history would speak for it.
        let tag = if self == Self::OursWithoutPause { &shard.other_tag } else { &shard.tag };
        format!("{{{tag}}}:{self:?}")
    }

    /// A key of the shard that was never used.
    fn new_key(self, shard: &Shard) -> String {
        match self {
            Self::OursWithoutPause => format!("{}:{}", self.key(shard), random_key()),
            _ => shard.new_key(),
        }
    }
}

pub(crate) trait Lock: Send {
    /// Waits for the lock, for the block time at most.
    fn acquire(&mut self, key: &str) -> Option<Box<dyn Held + '_>>;
}

pub(crate) trait Held {
    /// Renews the lease where that is due.
    fn keep(&mut self) {}
    fn remaining(&self) -> Duration;
    fn release(self: Box<Self>);
}

impl Lock for RedisMutex {
    fn acquire(&mut self, key: &str) -> Option<Box<dyn Held + '_>> {
        Some(Box::new(Self::acquire(self, key).ok()?))
    }
}

impl Held for Guard {
    fn remaining(&self) -> Duration {
        if self.is_valid() { Self::remaining(self) } else { Duration::ZERO }
    }

    fn release(self: Box<Self>) {
        drop(Guard::release(*self));
    }
}

/// Runs `load` while `disturb` runs. In each shard, workers contend for one lock of each way, and a
/// probe takes never-used keys.
pub(crate) fn contend(stage: &Stage, load: &Load, disturb: impl FnOnce()) -> Vec<Outcome> {
    let history = &stage.dir().join(random_key());
    drop(Recorder::create(history).unwrap());
    let is_over = &AtomicBool::new(false);
    let mut connected = Vec::new();
    for &way in load.ways {
        for shard in stage.shards() {
            let connect = || way.connected_lock(stage, shard, load.lease);
            connected.push((way, shard, [(); WORKERS].map(|()| connect()), connect()));
        }
    }
    let tallies: Vec<_> = std::thread::scope(|scope| {
        let mut clients = Vec::new();
        for (way, shard, worker_locks, probe_lock) in connected {
            for (number, lock) in worker_locks.into_iter().enumerate() {
                let work = move || work(lock, &way.key(shard), number, load, history, is_over);
                clients.push((way, scope.spawn(work)));
            }
            let probe = move || probe(probe_lock, || way.new_key(shard), load, is_over);
            clients.push((way, scope.spawn(probe)));
        }
        let over = Ends(is_over);
        disturb();
        // On a busy machine, a way may get its first turn only now.
        eventually(|| load.ways.iter().all(|&way| has_held(way, stage, history)));
        drop(over);
        clients.into_iter().map(|(way, client)| (way, client.join().unwrap())).collect()
    });
    let events = read(history).unwrap();
    let outcome = |&way: &Way| {
        let keys: Vec<_> = stage.shards().iter().map(|shard| way.key(shard)).collect();
        let own: Vec<_> = events.iter().filter(|it| keys.contains(&it.key)).cloned().collect();
        let tallies = tallies.iter().filter(|(of, _)| *of == way).map(|(_, tally)| *tally);
        Outcome { way, report: check(&own), tally: tallies.fold(Tally::default(), Tally::merge) }
    };
    load.ways.iter().map(outcome).collect()
}

/// Whether a worker has held a contended lock of `way`.
fn has_held(way: Way, stage: &Stage, history: &Path) -> bool {
    // The last line may be half written.
    let Ok(events) = read(history) else { return false };
    let mut keys = stage.shards().iter().map(|shard| way.key(shard));
    keys.any(|key| events.iter().any(|event| event.key == key))
}

/// Ends the work, also where the test fails.
pub(crate) struct Ends<'a>(pub(crate) &'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Takes and releases one new key after another.
pub(crate) fn probe(
    mut lock: Box<dyn Lock>,
    new_key: impl Fn() -> String,
    load: &Load,
    is_over: &AtomicBool,
) -> Tally {
    let (mut tally, mut last_grant) = (Tally::default(), Instant::now());
    while !is_over.load(Ordering::Relaxed) {
        let held = lock.acquire(&new_key());
        tally.longest_gap = tally.longest_gap.max(last_grant.elapsed());
        match held {
            Some(held) => {
                (tally.granted, last_grant) = (tally.granted + 1, Instant::now());
                held.release();
            }
            None => tally.failed += 1,
        }
        sleep(load.probe_interval);
    }
    tally
}

pub(crate) fn work(
    mut lock: Box<dyn Lock>,
    key: &str,
    worker: usize,
    load: &Load,
    history: &Path,
    is_over: &AtomicBool,
) -> Tally {
    let (recorder, mut rng) = (Recorder::append(history).unwrap(), Rng::any());
    let mut tally = Tally::default();
    while !is_over.load(Ordering::Relaxed) {
        match lock.acquire(key) {
            Some(held) => {
                tally.granted += 1;
                let until = Instant::now() + rng.between(load.longest_hold / 20, load.longest_hold);
                believe(held, until, &recorder, key, &format!("{worker}-{}", tally.granted));
            }
            None => tally.failed += 1,
        }
        sleep(LOOK);
    }
    tally
}

fn believe(
    mut held: Box<dyn Held + '_>,
    until: Instant,
    recorder: &Recorder,
    key: &str,
    owner: &str,
) {
    let mut noted = deadline_ns(|| held.remaining());
    recorder.acquired(key, owner, None, Some(noted));
    while Instant::now() < until && !held.remaining().is_zero() {
        sleep(LOOK);
        held.keep();
        let deadline = deadline_ns(|| held.remaining());
        if deadline.abs_diff(noted) > 1_000_000 {
            noted = deadline;
            recorder.renewed(key, owner, deadline);
        }
    }
    if held.remaining().is_zero() {
        recorder.lost(key, owner);
    }
    recorder.released(key, owner);
    held.release();
}
