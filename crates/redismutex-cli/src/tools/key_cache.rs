//! Keeps what the last inspection of each key has shown, and chooses the keys to inspect again.

use super::locks::{LockRow, RunRecord};
use super::table::prefix_of;
use super::turns::{FEW_KEYS, Turns};
use std::collections::{BTreeMap, HashMap};

/// A prefix with more keys than this is common, as when each order has a key.
const KEYS_OF_RARE_PREFIX: usize = 100;

/// How often the scanners have reported each key: for its lock, its queue and its last run. So a
/// change of this number shows, without an inspection, that the key has changed.
pub(super) type Sightings = BTreeMap<Vec<u8>, usize>;

/// The outcome of one inspection. Its parts are boxed, because most keys have only one.
#[derive(Default)]
pub(super) struct KeyState {
    pub(super) lock: Option<Box<LockRow>>,
    pub(super) run: Option<Box<RunRecord>>,
    /// Whether the ACL forbids the key, or it has another type.
    pub(super) is_refused: bool,
    pub(super) sightings: usize,
}

#[derive(Default)]
pub(super) struct KeyCache {
    pub(super) by_key: BTreeMap<Vec<u8>, KeyState>,
    // Each group has turns of its own, so that a leader's lock never waits behind all orders.
    contended: Turns,
    rare: Turns,
    common: Turns,
}

impl KeyCache {
    /// The keys to inspect: those that are new or have changed, and those whose turn it is.
    pub(super) fn due(&mut self, found: &Sightings) -> Vec<Vec<u8>> {
        let is_paced = found.len() > FEW_KEYS;
        self.by_key.retain(|key, it| {
            let is_empty = it.lock.is_none() && it.run.is_none() && !it.is_refused;
            is_paced && !is_empty && found.get(key) == Some(&it.sightings)
        });
        let mut sizes = HashMap::<_, usize>::new();
        self.by_key.keys().for_each(|key| *sizes.entry(prefix_of(key)).or_default() += 1);
        let (mut contended, mut rare, mut common) = (Vec::new(), Vec::new(), Vec::new());
        for (key, state) in &self.by_key {
            if state.lock.as_ref().is_some_and(|lock| lock.waiting > 0) {
                contended.push(key);
            } else if sizes[prefix_of(key)] <= KEYS_OF_RARE_PREFIX {
                rare.push(key);
            } else {
                common.push(key);
            }
        }
        let unread = found.keys().filter(|key| !self.by_key.contains_key(*key));
        let mut due: Vec<_> = unread.cloned().collect();
        due.extend(self.contended.next(contended));
        due.extend(self.rare.next(rare));
        due.extend(self.common.next(common));
        due
    }
}
