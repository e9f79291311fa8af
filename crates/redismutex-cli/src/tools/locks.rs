//! Takes a snapshot of the locks on all servers.

use super::key_cache::{KeyCache, KeyState, Sightings};
use super::scan::{COMMANDS_PER_BATCH, KeyScanner, servers};
use super::survey::readiness::{Readiness, without_pending_pauses};
use super::survey::{Depth, Survey};
use crate::exit::{Failure, fault_of, without_hint};
use crate::report::holders::HolderView;
use crate::report::pause::{PROBE_KEY, Pause};
use crate::text::elapsed;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::UrlSummary;
use redismutex::{Error, Inspection, LastRun, Shares};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

/// The shortest time between two steps of a paced scan, which makes 25 000 keys a second. The pace
/// counts steps and not their duration, which a slow link or a loaded machine would distort.
const STEP_INTERVAL: Duration = Duration::from_millis(80);
/// The notice for a snapshot that [is paced](Snapshot::is_paced).
pub(super) const PACED_NOTICE: &str = "large database: new locks may appear late, as may changes";
/// The line that ends an outage in a log.
pub(super) const RECOVERY_NOTICE: &str = "locks can be listed again";

/// A held lock, as `ls`, `top` and the exporter show it.
#[derive(Clone, Debug)]
pub(crate) struct LockRow {
    pub(crate) key: Vec<u8>,
    pub(crate) holder: HolderView,
    /// The holders, if the lock is a semaphore or a read lock.
    pub(crate) shares: Option<Shares>,
    pub(crate) waiting: u64,
    /// How long the first waiter has waited.
    pub(crate) longest_wait: Option<Duration>,
    pub(crate) server_time: SystemTime,
}

impl LockRow {
    /// `None` if the lock is free.
    fn of(key: Vec<u8>, inspection: Inspection) -> Option<Self> {
        let Inspection { holder, shares, waiting, waiters, server_time, .. } = inspection;
        Some(Self {
            key,
            holder: HolderView::of(&holder?, server_time),
            shares,
            waiting,
            longest_wait: waiters.first().map(|waiter| elapsed(waiter.since, server_time)),
            server_time,
        })
    }
}

/// The last run of a key of `once`.
#[derive(Clone, Debug)]
pub(super) struct RunRecord {
    pub(super) key: Vec<u8>,
    pub(super) last: LastRun,
    pub(super) server_time: SystemTime,
}

/// The result of one scan, sorted by key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) locks: Vec<LockRow>,
    /// The last runs of `once`. [`LockFinder::locks`] leaves this empty.
    pub(super) runs: Vec<RunRecord>,
    pub(crate) pause: Option<Pause>,
    /// The message for what else keeps locks from being granted: see [`LockFinder::judging`].
    pub(super) obstacle: Option<String>,
    /// Whether the scan or the inspections were paced, so that recent changes may be missing.
    pub(super) is_paced: bool,
}

/// A source of repeated snapshots. The first is complete. Later ones find the new keys of a large
/// database by a paced scan, and keep the rows of many keys until it is their turn to be inspected.
pub(super) struct LockFinder {
    pub(super) mutex: RedisMutex,
    /// A counter of the keys that scans at full speed have examined.
    pub(super) examined: Arc<AtomicUsize>,
    pub(super) pattern: Option<Vec<u8>>,
    /// The scanners of each voter.
    scanners: Vec<Vec<KeyScanner>>,
    next_step: Instant,
    /// Redismutex's own keys in the last snapshot. They stay known if they move to another shard.
    last_keys: Vec<Vec<u8>>,
    cache: KeyCache,
    /// The URLs of `mutex`, if snapshots say whether locks are granted.
    urls: Option<Vec<UrlSummary>>,
    /// Whether many keys take turns, and keep their rows meanwhile.
    takes_turns: bool,
}

impl LockFinder {
    pub(super) fn new(mutex: RedisMutex, pattern: Option<Vec<u8>>) -> Self {
        Self {
            mutex,
            examined: Arc::default(),
            pattern,
            scanners: Vec::new(),
            next_step: Instant::now(),
            last_keys: Vec::new(),
            cache: KeyCache::default(),
            urls: None,
            takes_turns: true,
        }
    }

    /// Makes each snapshot say whether locks are granted. An inspection shows only the pause of its
    /// own shard, and not that of a voter which decides the majority.
    pub(super) fn judging(self, urls: Vec<UrlSummary>) -> Self {
        Self { urls: Some(urls), ..self }
    }

    /// Makes each snapshot inspect every key, so that a program never reads an old row as new.
    pub(super) fn without_turns(self) -> Self {
        Self { takes_turns: false, ..self }
    }

    /// Adds the obstacle to `snapshot`. Call it after an inspection, because the survey's
    /// connection waits for a back-off until a request has succeeded.
    fn judge(&self, snapshot: &mut Snapshot) {
        let Some(urls) = &self.urls else { return };
        // A deeper survey would wait for the replicas of each busy server.
        let survey = Survey::take(&self.mutex, urls, Depth::Glance);
        if let Readiness::No(obstacle) = without_pending_pauses(survey) {
            // An inspection shows the end for its own key, and only the survey shows both ends.
            let with_both_ends = obstacle.pause.filter(Pause::opens_keys_early);
            snapshot.pause = with_both_ends.or(snapshot.pause).or(obstacle.pause);
            snapshot.obstacle = obstacle.unless_paused();
        }
    }

    /// The held locks that redismutex granted, or for which its clients wait. With a pattern, all
    /// matching string keys instead, which includes every lock of a plain `SET NX` client.
    pub(super) fn locks(&mut self) -> Result<Snapshot, Failure> {
        let (snapshot, failure) = self.refresh(|scanner, pattern| match pattern {
            None => scanner.held_locks(),
            Some(pattern) => scanner.matching(pattern),
        })?;
        failure.map_or(Ok(snapshot), Err)
    }

    /// Like [`Self::locks`], plus the last runs of `once`.
    pub(super) fn locks_and_runs(&mut self) -> Result<Snapshot, Failure> {
        let (snapshot, failure) = self.reachable_locks_and_runs()?;
        failure.map_or(Ok(snapshot), Err)
    }

    /// Like [`Self::locks_and_runs`], but skips shards that fail and returns one of their errors.
    pub(super) fn reachable_locks_and_runs(
        &mut self,
    ) -> Result<(Snapshot, Option<Failure>), Failure> {
        self.refresh(KeyScanner::held_or_ran)
    }

    /// Waits for `interval`, and advances the paced scans meanwhile.
    pub(super) fn idle(&mut self, interval: Duration) {
        let began = Instant::now();
        while self.is_paced() && self.next_step.max(Instant::now()) - began < interval {
            self.wait_for_step();
            // The next refresh repeats a step that failed, and reports the error if it lasts.
            if self.scanners.iter_mut().flatten().try_for_each(KeyScanner::step).is_err() {
                break;
            }
        }
        sleep(interval.saturating_sub(began.elapsed()));
    }

    fn is_paced(&self) -> bool {
        self.scanners.iter().flatten().any(KeyScanner::is_paced)
    }

    fn wait_for_step(&mut self) {
        sleep(self.next_step.saturating_duration_since(Instant::now()));
        self.next_step = Instant::now() + STEP_INTERVAL;
    }

    fn refresh(
        &mut self,
        find: impl Fn(&mut KeyScanner, Option<&[u8]>) -> Result<Vec<Vec<u8>>, Failure>,
    ) -> Result<(Snapshot, Option<Failure>), Failure> {
        let mut scanners = servers(&self.mutex)?;
        // If a cluster has gained or lost a shard, the scans start afresh.
        for (new, old) in scanners.iter_mut().zip(self.scanners.drain(..)) {
            if new.len() == old.len() {
                new.iter_mut().zip(old).for_each(|(new, old)| new.resume(old));
            }
        }
        self.scanners = scanners;
        let is_paced = self.is_paced();
        if is_paced {
            self.wait_for_step();
        }
        let mut keys = Sightings::new();
        let mut failure = None;
        let mut scanned = 0;
        for voter in &mut self.scanners {
            let mut is_complete = !voter.is_empty();
            for scanner in voter {
                scanner.examined = self.examined.clone();
                scanner.takes_turns = self.takes_turns;
                // The step also shows that the server answers when no key is known.
                match scanner.step().and_then(|()| find(scanner, self.pattern.as_deref())) {
                    Ok(found) => found.into_iter().for_each(|it| *keys.entry(it).or_default() += 1),
                    Err(error) => {
                        failure = Some(error);
                        is_complete = false;
                    }
                }
            }
            scanned += usize::from(is_complete);
        }
        // Every majority includes a server of each held lock.
        if scanned > self.scanners.len() / 2 {
            failure = None;
        }
        // If a shard failed and no key was found, an empty list would wrongly suggest no locks.
        if let Some(error) = failure.take_if(|_| keys.is_empty()) {
            return Err(error);
        }
        if is_paced {
            for key in &self.last_keys {
                keys.entry(key.clone()).or_default();
            }
        }
        if !self.takes_turns {
            self.cache.by_key.clear();
        }
        let snapshot = snapshot(&self.mutex, &keys, &mut self.cache);
        if let Err(Error::Config { .. }) = snapshot {
            // The keys are no longer locks, and would fail every later refresh too.
            self.last_keys.clear();
            self.cache.by_key.clear();
        }
        let mut snapshot = snapshot.map_err(|it| self.failure_of(it))?;
        snapshot.is_paced |= is_paced;
        // A server that has failed the scan would be waited for again.
        if failure.is_none() {
            self.judge(&mut snapshot);
        }
        let ours =
            snapshot.locks.iter().filter(|row| row.holder.fence.is_some()).map(|row| &row.key);
        self.last_keys = ours.chain(snapshot.runs.iter().map(|run| &run.key)).cloned().collect();
        Ok((snapshot, failure))
    }

    /// A key that a scan without a pattern has found may be another user's, so the usual hint to
    /// allow it would be wrong.
    fn failure_of(&self, error: Error) -> Failure {
        let is_denied = fault_of(&error)
            .is_some_and(|fault| fault.is_acl_denial() && !fault.is_acl_denial_of_command());
        if !is_denied || self.pattern.is_some() {
            return error.into();
        }
        let message = format!(
            "{}; hint: to list only this user's locks, give their pattern, such as 'app:*'; if \
             this key is one of them, see `redismutex doctor`",
            without_hint(&error)
        );
        Failure { message, ..error.into() }
    }
}

/// Inspects the keys that are due, and takes the rows of the others from `cache`.
fn snapshot(mutex: &RedisMutex, keys: &Sightings, cache: &mut KeyCache) -> Result<Snapshot, Error> {
    let due = cache.due(keys);
    let mut fresh = Vec::with_capacity(due.len());
    let mut refused = None;
    let mut has_inspected = false;
    let mut shown = None;
    // An inspection is much larger than its row, so only one batch of them is kept at a time.
    for batch in due.chunks(COMMANDS_PER_BATCH) {
        for (key, inspection) in batch.iter().zip(mutex.inspect_all(batch)?) {
            let mut state = KeyState { sightings: keys[key], ..KeyState::default() };
            match inspection {
                Ok(mut inspection) => {
                    shown = Pause::worst(shown.into_iter().chain(Pause::shown_by(&inspection)));
                    let server_time = inspection.server_time;
                    let last = inspection.last_run.take();
                    state.run = last
                        .map(|last| Box::new(RunRecord { key: key.clone(), last, server_time }));
                    state.lock = LockRow::of(key.clone(), inspection).map(Box::new);
                    has_inspected = true;
                }
                // A key that now has another type, or that the ACL forbids, must not hide the other
                // locks.
                Err(error @ Error::Config { .. }) => {
                    state.is_refused = true;
                    refused = Some(error);
                }
                Err(error) => return Err(error),
            }
            fresh.push(state);
        }
    }
    let is_paced = due.len() < keys.len();
    cache.by_key.append(&mut due.into_iter().zip(fresh).collect());
    let all = || cache.by_key.values();
    // If every key was refused, an empty list would wrongly suggest that no lock is held.
    if let Some(error) = refused
        && all().all(|state| state.is_refused)
    {
        return Err(error);
    }
    Ok(Snapshot {
        locks: all().filter_map(|state| state.lock.as_deref().cloned()).collect(),
        runs: all().filter_map(|state| state.run.as_deref().cloned()).collect(),
        pause: match has_inspected {
            true => Pause::of(mutex, PROBE_KEY, shown),
            false => Pause::current(mutex),
        },
        obstacle: None,
        is_paced,
    })
}
