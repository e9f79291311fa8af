//! Keys, values and expiry.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::channels::SubscriberCounts;
use super::denial::{Caller, Denial};
use super::{Members, PublishedMessage, Replication};

#[derive(Clone, Debug)]
pub(super) enum Value {
    Text(Vec<u8>),
    Sorted(SortedSet),
    Hash(Fields),
}

/// The fields of a hash, with their values.
pub(super) type Fields = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Clone, Debug)]
struct Entry {
    value: Value,
    /// The last millisecond in which the key exists.
    until_ms: Option<u64>,
}

pub(super) struct WrongType;

/// The whole state of a simulated server.
#[derive(Default)]
pub(super) struct Keyspace {
    pub(super) now_us: u64,
    /// How far the clock advances after the next `TIME`.
    pub(super) stall_us: u64,
    pub(super) started_us: u64,
    pub(super) run_id: String,
    /// How many keys the server has loaded at its start.
    pub(super) loaded_keys: usize,
    entries: BTreeMap<Vec<u8>, Entry>,
    pub(super) channels: SubscriberCounts,
    pub(super) shard_channels: SubscriberCounts,
    pub(super) replication: Replication,
    pub(super) published: Vec<PublishedMessage>,
    /// Commands that are refused, and with which error.
    pub(super) refused: Option<(&'static [&'static str], &'static str)>,
    pub(super) denial: Option<Denial>,
    /// Whether `denial` has stopped a command since this was last read.
    pub(super) has_denied: bool,
    pub(super) caller: Caller,
    /// Whether the running script has called a write command.
    pub(super) has_written: bool,
    pub(super) members_read: usize,
}

impl Keyspace {
    pub(super) fn now_ms(&self) -> u64 {
        self.now_us / 1000
    }

    /// The error for the command `name` with these `keys`, if it is denied.
    pub(super) fn denial_of(&mut self, name: &[u8], keys: &[&[u8]]) -> Option<String> {
        let error = self.denial?.error(self.caller, name, keys)?;
        self.has_denied = true;
        Some(error)
    }

    fn is_over(&self, entry: &Entry) -> bool {
        entry.until_ms.is_some_and(|until| self.now_ms() > until)
    }

    fn live(&mut self, key: &[u8]) -> Option<&mut Entry> {
        if self.entries.get(key).is_some_and(|entry| self.is_over(entry)) {
            self.entries.remove(key);
        }
        self.entries.get_mut(key)
    }

    pub(super) fn exists(&mut self, key: &[u8]) -> bool {
        self.live(key).is_some()
    }

    pub(super) fn text(&mut self, key: &[u8]) -> Result<Option<&[u8]>, WrongType> {
        match self.live(key).map(|entry| &entry.value) {
            None => Ok(None),
            Some(Value::Text(text)) => Ok(Some(text)),
            Some(_) => Err(WrongType),
        }
    }

    pub(super) fn sorted(&mut self, key: &[u8]) -> Result<Option<&mut SortedSet>, WrongType> {
        match self.live(key).map(|entry| &mut entry.value) {
            None => Ok(None),
            Some(Value::Sorted(sorted)) => Ok(Some(sorted)),
            Some(_) => Err(WrongType),
        }
    }

    pub(super) fn sorted_or_new(&mut self, key: &[u8]) -> Result<&mut SortedSet, WrongType> {
        if !self.exists(key) {
            self.put(key, Value::Sorted(SortedSet::default()), None);
        }
        self.sorted(key)?.ok_or(WrongType)
    }

    pub(super) fn hash(&mut self, key: &[u8]) -> Result<Option<&mut Fields>, WrongType> {
        match self.live(key).map(|entry| &mut entry.value) {
            None => Ok(None),
            Some(Value::Hash(fields)) => Ok(Some(fields)),
            Some(_) => Err(WrongType),
        }
    }

    pub(super) fn put(&mut self, key: &[u8], value: Value, until_ms: Option<u64>) {
        self.entries.insert(key.to_vec(), Entry { value, until_ms });
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let there = self.exists(key);
        self.entries.remove(key);
        there
    }

    /// Deletes the key if it is an empty sorted set or hash, as Redis does.
    pub(super) fn remove_if_empty(&mut self, key: &[u8]) {
        if matches!(self.sorted(key), Ok(Some(set)) if set.0.is_empty())
            || matches!(self.hash(key), Ok(Some(fields)) if fields.is_empty())
        {
            self.entries.remove(key);
        }
    }

    /// The key's expiry time: `None` if the key is missing, `Some(None)` if it does not expire.
    pub(super) fn until_ms(&mut self, key: &[u8]) -> Option<Option<u64>> {
        self.live(key).map(|entry| entry.until_ms)
    }

    pub(super) fn expire_at(&mut self, key: &[u8], until_ms: Option<u64>) {
        if let Some(entry) = self.live(key) {
            entry.until_ms = until_ms;
        }
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    pub(super) fn copy(&mut self, other: &Self) {
        self.entries.clone_from(&other.entries);
    }

    pub(super) fn give(&mut self, other: &mut Self, is_given: impl Fn(&[u8]) -> bool) {
        let (now, now_there) = (self.now_ms(), other.now_ms());
        self.replication.offset += 1;
        other.replication.offset += 1;
        for key in self.live_keys().into_iter().filter(|key| is_given(key)) {
            if let Some(Entry { value, until_ms }) = self.entries.remove(&key) {
                let until_ms = until_ms.map(|until| now_there + until.saturating_sub(now));
                other.entries.insert(key, Entry { value, until_ms });
            }
        }
    }

    pub(super) fn live_keys(&mut self) -> Vec<Vec<u8>> {
        let live = self.entries.iter().filter(|(_, entry)| !self.is_over(entry));
        live.map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn peek(&self, key: &[u8]) -> Option<(Vec<u8>, Option<u64>)> {
        let entry = self.entries.get(key).filter(|entry| !self.is_over(entry))?;
        match &entry.value {
            Value::Text(text) => Some((text.clone(), entry.until_ms)),
            Value::Sorted(_) | Value::Hash(_) => None,
        }
    }

    pub(super) fn peek_field(&self, key: &[u8], field: &[u8]) -> Option<Vec<u8>> {
        match &self.entries.get(key).filter(|entry| !self.is_over(entry))?.value {
            Value::Hash(fields) => fields.get(field).cloned(),
            Value::Text(_) | Value::Sorted(_) => None,
        }
    }

    pub(super) fn members(&self, key: &[u8]) -> Members {
        match self.entries.get(key).filter(|entry| !self.is_over(entry)) {
            Some(Entry { value: Value::Sorted(set), .. }) => set.0.clone(),
            _ => Members::default(),
        }
    }
}

/// A sorted set, ordered by score and then by member.
#[derive(Clone, Debug, Default)]
pub(super) struct SortedSet(Members);

impl SortedSet {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn rank(&self, member: &[u8]) -> Option<usize> {
        self.0.iter().position(|(_, other)| **other == *member)
    }

    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        self.rank(member).map(|rank| self.0[rank].0)
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> bool {
        self.rank(member).map(|rank| Rc::make_mut(&mut self.0).remove(rank)).is_some()
    }

    pub(super) fn insert(&mut self, score: f64, member: &[u8]) {
        let order = |other: &(f64, Rc<[u8]>)| match other.0.total_cmp(&score) {
            Ordering::Equal => (*other.1).cmp(member),
            unequal => unequal,
        };
        if let Err(at) = self.0.binary_search_by(order) {
            Rc::make_mut(&mut self.0).insert(at, (score, member.into()));
        }
    }

    pub(super) fn pop_first(&mut self) -> Option<(f64, Rc<[u8]>)> {
        (!self.0.is_empty()).then(|| Rc::make_mut(&mut self.0).remove(0))
    }

    /// An inclusive range of ranks. Negative ranks count from the end.
    pub(super) fn range(&self, from: i64, to: i64) -> &[(f64, Rc<[u8]>)] {
        let len = self.0.len() as i64;
        let place = |at: i64| if at < 0 { at + len } else { at };
        let (from, to) = (place(from).max(0), place(to).min(len - 1));
        if from > to { &[] } else { &self.0[from as usize..=to as usize] }
    }
}
