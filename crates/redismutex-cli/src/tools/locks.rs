//! Which locks there are, and what each is.

use super::scan::{COMMANDS_PER_BATCH, Server, servers};
use crate::exit::Failure;
use crate::text::client_name;
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Inspection, LastRun};
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

/// The key of a lock that nobody takes.
const PROBE_KEY: &[u8] = b"redismutex:unused";

/// One lock that somebody holds.
#[derive(Clone, Debug)]
pub(crate) struct LockRow {
    /// Its key.
    pub(crate) key: Vec<u8>,
    /// What the holder said of itself.
    pub(crate) label: Option<String>,
    /// How long it has been held; `None` if the holder uses another library.
    pub(crate) age: Option<Duration>,
    /// What is left of the lease; `None` where it never ends.
    pub(crate) remaining: Option<Duration>,
    /// The fence; `None` if the holder uses another library.
    pub(crate) fence: Option<u64>,
    /// How many wait.
    pub(crate) waiting: u64,
    /// How long the first of them has waited.
    pub(crate) longest_wait: Option<Duration>,
    /// The server's clock when it was seen.
    pub(crate) server_time: SystemTime,
}

impl LockRow {
    /// `None` where nobody holds it.
    fn of(key: Vec<u8>, seen: Inspection) -> Option<Self> {
        let Inspection { holder, waiting, waiters, server_time, .. } = seen;
        let holder = holder?;
        let ago = |since| server_time.duration_since(since).unwrap_or_default();
        Some(Self {
            key,
            age: holder.since.map(ago),
            label: holder.label,
            remaining: holder.remaining,
            fence: holder.fence.map(u64::from),
            waiting,
            longest_wait: waiters.first().map(|waiter| ago(waiter.since)),
            server_time,
        })
    }

    /// The holder by its label.
    pub(crate) fn holder(&self) -> String {
        client_name(self.label.as_deref(), self.fence.is_some())
    }
}

/// The last run of a key of `once`.
#[derive(Clone, Debug)]
pub(super) struct RunRecord {
    pub(super) key: Vec<u8>,
    pub(super) last: LastRun,
    /// The server's clock when it was seen.
    pub(super) server_time: SystemTime,
}

/// What was seen at one look, by key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// The locks that are held.
    pub(crate) locks: Vec<LockRow>,
    /// The last runs of `once`, where they were looked for.
    pub(super) runs: Vec<RunRecord>,
    /// The server grants no free lock for that long: it may have forgotten grants.
    pub(crate) settles: Option<Duration>,
}

/// The locks that are held: all that redismutex granted, or, with a pattern, all strings whose key
/// matches it, so that the locks of plain `SET NX` clients are among them.
pub(crate) fn locks(mutex: &RedisMutex, pattern: Option<&[u8]>) -> Result<Snapshot, Failure> {
    let mut keys = BTreeSet::new();
    for server in servers(mutex)? {
        keys.extend(held(&server, pattern)?);
    }
    Ok(snapshot(mutex, keys)?)
}

/// The same, and the last runs of `once`.
pub(super) fn locks_and_runs(
    mutex: &RedisMutex,
    pattern: Option<&[u8]>,
) -> Result<Snapshot, Failure> {
    let (snapshot, failure) = reachable_locks_and_runs(mutex, pattern)?;
    failure.map_or(Ok(snapshot), Err)
}

/// The same of the shards that answer, with the error of one that does not.
pub(super) fn reachable_locks_and_runs(
    mutex: &RedisMutex,
    pattern: Option<&[u8]>,
) -> Result<(Snapshot, Option<Failure>), Failure> {
    let (mut keys, mut failure) = (BTreeSet::new(), None);
    for server in servers(mutex)? {
        match server.held_or_ran(pattern) {
            Ok(found) => keys.extend(found),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        // An empty list would say that no lock is held.
        Some(error) if keys.is_empty() => Err(error),
        failure => Ok((snapshot(mutex, keys)?, failure)),
    }
}

fn snapshot(mutex: &RedisMutex, keys: BTreeSet<Vec<u8>>) -> Result<Snapshot, Error> {
    let all = inspect(mutex, keys)?;
    let mut snapshot = Snapshot::default();
    if all.is_empty() {
        snapshot.settles = settles(mutex);
    }
    for (key, seen) in all {
        let server_time = seen.server_time;
        let run =
            seen.last_run.clone().map(|last| RunRecord { key: key.clone(), last, server_time });
        snapshot.runs.extend(run);
        snapshot.settles = snapshot.settles.max(seen.settles);
        snapshot.locks.extend(LockRow::of(key, seen));
    }
    Ok(snapshot)
}

/// For how long the server grants no free lock.
pub(super) fn settles(mutex: &RedisMutex) -> Option<Duration> {
    // Any lock tells it. Not every user may look at this one.
    mutex.inspect(PROBE_KEY).ok()?.settles
}

fn held(server: &Server, pattern: Option<&[u8]>) -> Result<Vec<Vec<u8>>, Failure> {
    match pattern {
        None => Ok(server.held(server.granted()?)?),
        Some(pattern) => server.matching(pattern),
    }
}

/// What is known of each key, in order.
fn inspect(
    mutex: &RedisMutex,
    keys: BTreeSet<Vec<u8>>,
) -> Result<Vec<(Vec<u8>, Inspection)>, Error> {
    let keys: Vec<Vec<u8>> = keys.into_iter().collect();
    let mut all = Vec::with_capacity(keys.len());
    let mut refused = None;
    for batch in keys.chunks(COMMANDS_PER_BATCH) {
        for (key, seen) in batch.iter().zip(mutex.inspect_all(batch)?) {
            match seen {
                Ok(seen) => all.push((key.clone(), seen)),
                // One key that holds something else by now, or that this user may not read, hides
                // no others.
                Err(error @ Error::Config { .. }) => refused = Some(error),
                Err(error) => return Err(error),
            }
        }
    }
    // But nothing at all to be seen is not the same as nobody holding a lock.
    if let (true, Some(error)) = (all.is_empty(), refused) {
        return Err(error);
    }
    Ok(all)
}
