//! Finds the lock keys on one server.
//!
//! Uses SCAN, because KEYS would block the server. Commands are pipelined, and free locks are
//! filtered out before they are inspected.
//!
//! The first scan runs at full speed. If it shows that the database is large, the scanner answers
//! later calls from the keys that it knows, and finds new keys in [`KeyScanner::step`].

use super::cursor::{KEYS_PER_STEP, ScanCursor};
use super::key_sampler::KeySampler;
use super::turns::{FEW_KEYS, Turns};
use crate::exit::{Failure, UNAVAILABLE};
use redismutex::blocking::{self, RedisMutex};
use redismutex::{Error, Value};
use redismutex_core::protocol::LockKeys;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Matches the `:grant` key that redismutex writes beside each lock that it grants, and the
/// `:queue` key, which also reveals another library's lock. SCAN takes only one pattern.
const LOCK_RECORDS: &[u8] = b"redismutex:{*[nu][te]";
/// Also matches `:last`, the record of the last run of `once`.
const LOCK_AND_RUN_RECORDS: &[u8] = b"redismutex:{*[nus][te]";
/// The prefix of the bookkeeping keys that redismutex keeps beside a lock.
const COMPANION: &[u8] = b"redismutex:{";
/// The size up to which a database is scanned in full at every refresh.
const SMALL_DATABASE_KEYS: usize = 50_000;
pub(super) const COMMANDS_PER_BATCH: usize = 500;
/// A batch has one `reply_timeout`, also on a slow link, so it ends after about this many bytes.
const BYTES_PER_BATCH: usize = 64 * 1024;
/// How many keys one EXISTS tests. If only some exist, the group is split and tested again.
const KEYS_PER_EXISTS: usize = 1000;
const GROUPS_PER_SPLIT: usize = 32;
/// A longer value is application data rather than an owner token, and is not fetched.
const LONGEST_TOKEN: i64 = 1024;

/// A scanner for lock keys on a single server, or on one shard of a cluster.
pub(super) struct KeyScanner {
    pub(super) server: blocking::Server,
    /// A counter of the keys that scans at full speed have examined.
    pub(super) examined: Arc<AtomicUsize>,
    /// The scans of a large database, one for each filter. They take turns.
    paced: VecDeque<PacedScan>,
    sampler: KeySampler,
    /// Whether each key that last matched the pattern was short enough to be an owner token.
    is_short: BTreeMap<Vec<u8>, bool>,
    length_turns: Turns,
    /// Whether the checks of many values' lengths take turns.
    pub(super) takes_turns: bool,
}

/// A scan that is repeated without end, one step at a time.
struct PacedScan {
    filter: Vec<Vec<u8>>,
    cursor: ScanCursor,
    /// The keys of the last two iterations. One iteration may miss keys, because a cursor loses its
    /// meaning in a restart or a failover.
    known: [BTreeSet<Vec<u8>>; 2],
}

/// The scanners of each voter. Only a quorum has several voters, and an unreachable one has none.
pub(super) fn servers(mutex: &RedisMutex) -> Result<Vec<Vec<KeyScanner>>, Error> {
    let scanner = |server| KeyScanner {
        server,
        examined: Arc::default(),
        paced: VecDeque::new(),
        sampler: KeySampler::default(),
        is_short: BTreeMap::new(),
        length_turns: Turns::default(),
        takes_turns: true,
    };
    let voters = mutex.servers_by_voter()?.into_iter();
    Ok(voters.map(|servers| servers.into_iter().map(scanner).collect()).collect())
}

impl KeyScanner {
    /// Takes over the paced scans of the scanner that this one replaces.
    pub(super) fn resume(&mut self, previous: Self) {
        self.paced = previous.paced;
        self.sampler = previous.sampler;
        self.is_short = previous.is_short;
        self.length_turns = previous.length_turns;
    }

    /// Whether the database is large, so that only [`Self::step`] finds new keys.
    pub(super) fn is_paced(&self) -> bool {
        !self.paced.is_empty()
    }

    /// Sends one SCAN if the database is large, and nothing otherwise.
    pub(super) fn step(&mut self) -> Result<(), Failure> {
        let Some(mut scan) = self.paced.pop_front() else { return Ok(()) };
        let result = scan.cursor.step(&self.server, &scan.filter);
        // A scan that is not put back runs at full speed again at the next refresh.
        match &result {
            Err(failure) if failure.code != UNAVAILABLE => {}
            Ok(true) if scan.cursor.examined() <= SMALL_DATABASE_KEYS => {}
            Ok(true) => {
                let newer = take(&mut scan.cursor).keys;
                let mut older = take(&mut scan.known[0]);
                // Most keys are in both iterations, and are kept only once.
                older.retain(|key| !newer.contains(key));
                scan.known = [newer, older];
                self.paced.push_back(scan);
            }
            // The cursor survives an outage, or an unreliable link would never reach the last keys.
            Ok(false) | Err(_) => self.paced.push_back(scan),
        }
        result.map(drop)
    }

    /// The keys of all locks that have waiters or a recent grant, in order.
    pub(super) fn in_use(&mut self) -> Result<Vec<Vec<u8>>, Failure> {
        Ok(lock_keys(&self.scan(&[b"MATCH", LOCK_RECORDS])?))
    }

    /// The keys of the held locks, as far as the ACL allows. One with a queue occurs twice.
    pub(super) fn held_locks(&mut self) -> Result<Vec<Vec<u8>>, Failure> {
        let records = self.scan(&[b"MATCH", LOCK_RECORDS])?;
        Ok(self.held_among(&records)?)
    }

    /// The keys of held locks, followed by the `once` keys with a recorded run.
    pub(super) fn held_or_ran(&mut self, pattern: Option<&[u8]>) -> Result<Vec<Vec<u8>>, Failure> {
        let (mut keys, records) = match pattern {
            None => {
                let records = self.scan(&[b"MATCH", LOCK_AND_RUN_RECORDS])?;
                (self.held_among(&records)?, records)
            }
            Some(pattern) => {
                // If a lock's key has a hash tag, the name of its `:last` key begins with that tag.
                let untagged = [b"redismutex:{", pattern, b"}:last"].concat();
                let tagged = [b"redismutex:{*}:", pattern, b":last"].concat();
                let mut records = self.scan(&[b"MATCH", &untagged])?;
                records.extend(self.scan(&[b"MATCH", &tagged])?);
                (self.matching(pattern)?, records)
            }
        };
        let runs = self.held(records.into_iter().filter(|it| it.ends_with(b":last")).collect())?;
        keys.extend(runs.iter().filter_map(|record| key_of(record, b":last")));
        Ok(keys)
    }

    /// The held locks that `records` belong to, and again those that have a queue. Of many locks
    /// that have long been free, it checks only some.
    fn held_among(&mut self, records: &BTreeSet<Vec<u8>>) -> Result<Vec<Vec<u8>>, Error> {
        let mut sampler = take(&mut self.sampler);
        let held = sampler.held(lock_keys(records), |keys| self.held(keys));
        self.sampler = sampler;
        let held = held?;
        let queues = records.iter().filter_map(|record| key_of(record, b":queue"));
        let queued: Vec<_> = queues.filter(|key| held.binary_search(key).is_ok()).collect();
        Ok(held.into_iter().chain(queued).collect())
    }

    /// The keys that exist and that the ACL allows, sorted. Most locks are free, so one EXISTS
    /// tests a whole group of keys, and a group is split only if some of its keys exist.
    fn held(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, Error> {
        let mut groups: Vec<&[Vec<u8>]> = batches(&keys, KEYS_PER_EXISTS, Vec::len).collect();
        let mut held = BTreeSet::new();
        let mut refused = Vec::new();
        let mut may_count = false;
        while !groups.is_empty() {
            let counts = self.pipeline(&groups, |group| {
                [&b"EXISTS"[..]].into_iter().chain(group.iter().map(Vec::as_slice)).collect()
            })?;
            let mut mixed = Vec::new();
            for (group, count) in groups.into_iter().zip(counts) {
                may_count |= count.is_ok();
                match count {
                    Ok(Value::Int(0)) => {}
                    Ok(Value::Int(count)) if usize::try_from(count) == Ok(group.len()) => {
                        held.extend(group);
                    }
                    _ if group.len() == 1 => refused.extend(group),
                    _ => mixed.extend(group.chunks(group.len().div_ceil(GROUPS_PER_SPLIT))),
                }
            }
            groups = mixed;
        }
        // If EXISTS worked for some keys, the ACL forbids the refused keys, so they are left out.
        // If it never worked, the ACL may forbid only the command, so they are kept.
        if !may_count {
            held.extend(refused);
        }
        Ok(held.into_iter().cloned().collect())
    }

    /// The keys that match `pattern` and hold a string short enough to be an owner token.
    pub(super) fn matching(&mut self, pattern: &[u8]) -> Result<Vec<Vec<u8>>, Failure> {
        let mut keys = self.scan(&[b"MATCH", pattern, b"TYPE", b"string"])?;
        keys.retain(|key| !key.starts_with(COMPANION));
        let mut keys: Vec<Vec<u8>> = keys.into_iter().collect();
        if self.is_paced() {
            // Many of the known keys may be gone by now.
            keys = self.held(keys)?;
        }
        let takes_turns = self.takes_turns && keys.len() > FEW_KEYS;
        self.is_short.retain(|key, _| takes_turns && keys.binary_search(key).is_ok());
        let mut due = self.length_turns.next(self.is_short.keys().collect());
        due.extend(keys.iter().filter(|key| !self.is_short.contains_key(*key)).cloned());
        let lengths = self.pipeline(&due, |key| vec![b"STRLEN", key])?;
        // If STRLEN never works, the ACL may forbid only that command, so all keys are kept.
        // `Config` is the error for a key that has changed its type since the scan.
        let may_ask = lengths.iter().any(|it| matches!(it, Ok(_) | Err(Error::Config { .. })));
        let is_short = |length| match length {
            Ok(Value::Int(length)) => length <= LONGEST_TOKEN,
            Ok(_) => true,
            Err(_) => !may_ask,
        };
        self.is_short.extend(due.into_iter().zip(lengths.into_iter().map(is_short)));
        keys.retain(|key| self.is_short[key]);
        Ok(keys)
    }

    /// Sends one command for each of `subjects`, in batches, and returns the replies.
    fn pipeline<'a, T>(
        &self,
        subjects: &'a [T],
        command: impl Fn(&'a T) -> Vec<&'a [u8]>,
    ) -> Result<Vec<Result<Value, Error>>, Error> {
        let mut replies = Vec::with_capacity(subjects.len());
        let commands: Vec<_> = subjects.iter().map(command).collect();
        let size = |words: &Vec<&[u8]>| words.iter().map(|word| word.len()).sum();
        for batch in batches(&commands, COMMANDS_PER_BATCH, size) {
            replies.extend(self.server.commands(batch)?);
        }
        Ok(replies)
    }

    /// The keys that SCAN returns with the arguments `filter`. If the scan is paced, the newest
    /// keys may be missing and deleted keys may be included.
    fn scan(&mut self, filter: &[&[u8]]) -> Result<BTreeSet<Vec<u8>>, Failure> {
        if let Some(scan) = self.paced.iter().find(|scan| scan.filter == filter) {
            return Ok(scan.known.iter().flatten().chain(&scan.cursor.keys).cloned().collect());
        }
        let filter: Vec<Vec<u8>> = filter.iter().map(|word| word.to_vec()).collect();
        let mut cursor = ScanCursor::default();
        while !cursor.step(&self.server, &filter)? {
            self.examined.fetch_add(KEYS_PER_STEP, Ordering::Relaxed);
        }
        if cursor.examined() > SMALL_DATABASE_KEYS {
            let known = [cursor.keys.clone(), BTreeSet::new()];
            self.paced.push_back(PacedScan { filter, cursor: ScanCursor::default(), known });
        }
        Ok(cursor.keys)
    }
}

/// Splits `items` into batches of at most `most` items, and of a bounded `size` in bytes.
fn batches<T>(
    mut items: &[T],
    most: usize,
    size: impl Fn(&T) -> usize,
) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |item: &&T| {
            bytes += size(item);
            bytes <= BYTES_PER_BATCH
        };
        let count = items.iter().take(most).take_while(fits).count();
        items.split_off(..count.max(1))
    })
}

/// The lock keys that the `:grant` and `:queue` keys among `records` belong to, sorted.
fn lock_keys(records: &BTreeSet<Vec<u8>>) -> Vec<Vec<u8>> {
    let keys =
        records.iter().filter_map(|it| key_of(it, b":grant").or_else(|| key_of(it, b":queue")));
    keys.collect::<BTreeSet<_>>().into_iter().collect()
}

/// The lock key that `record` belongs to, if it is a companion key with this `suffix`.
fn key_of(record: &[u8], suffix: &[u8]) -> Option<Vec<u8>> {
    let grant = [record.strip_suffix(suffix)?, b":grant"].concat();
    Some(LockKeys::key_of_grant_record(&grant)?.as_bytes().to_vec())
}
