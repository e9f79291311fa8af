//! The names of a lock's keys.
//!
//! The lock is stored under the user's key verbatim. Its companion keys (the queue and the records)
//! must share its Redis Cluster slot, whatever braces the key has, so that one script may use them
//! all.

use super::failover::declaration::Family;
use crate::DEFAULT_FENCE_RETENTION;
use crate::retention::SHORT_RETENTION;
use core::fmt::NumBuffer;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A key is sent with every request and every message, so a larger one is surely a mistake.
const LONGEST_KEY_BYTES: usize = 512 * 1024;
/// Errors and log lines show this much of a key.
const LONGEST_SHOWN_KEY_BYTES: usize = 512;

/// The suffixes of the companion keys: the records that are kept beside a lock.
const COMPANIONS: [&str; 5] = [":queue", ":seen", ":grant", ":last", ":shown"];
/// The suffixes of the keys that a lock has while several shares hold it.
const GROUP_COMPANIONS: [&str; 2] = [":shares", ":labels"];
/// The suffix of the key that stores the result of a single flight.
const RESULT: &str = ":result";
/// The suffixes of the keys that describe a server or a cluster slot.
const SERVER_RECORDS: [&str; 5] = [":era", ":lineage", ":inherited", ":cut", ":leases"];

/// The key of a server's era record: its replication id and failover pause. In a cluster each slot
/// has its own ([`era_of`]).
pub const ERA: &[u8] = b"redismutex:{0}:era";
/// The key of a primary's cut record, which remembers its silent replicas.
pub const CUT: &[u8] = b"redismutex:{0}:cut";
/// The key of the hash in which clients declare their longer leases.
pub const LEASES: &[u8] = b"redismutex:{0}:leases";

/// The name of one lock: the bytes of the user's key, verbatim.
///
/// Displays as text (bytes that are not UTF-8 are shown as the replacement character).
///
/// ```
/// use redismutex_core::protocol::Key;
///
/// let key = Key::new(b"import");
/// assert_eq!((key.as_bytes(), key.to_string().as_str()), (&b"import"[..], "import"));
/// ```
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key(Arc<[u8]>);

impl Key {
    /// Copies `bytes` into a key.
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// The key as it is stored in Redis.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        String::from_utf8_lossy(&self.0).fmt(f)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = &self.0[..self.0.len().min(LONGEST_SHOWN_KEY_BYTES)];
        fmt::Debug::fmt(&String::from_utf8_lossy(shown), f)?;
        if shown.len() < self.0.len() { write!(f, "… ({} bytes)", self.0.len()) } else { Ok(()) }
    }
}

impl PartialEq<str> for Key {
    fn eq(&self, other: &str) -> bool {
        &*self.0 == other.as_bytes()
    }
}

impl PartialEq<&str> for Key {
    fn eq(&self, other: &&str) -> bool {
        self == *other
    }
}

/// A lock's key and the names of its companions.
#[derive(Clone, Debug)]
pub struct LockKeys {
    /// The user's key, verbatim: where the lock record lives.
    pub lock: Key,
    /// How long the grant record outlives the lease.
    pub fence_retention: Duration,
    /// See [`Settings::mutex_expiry`](crate::Settings::mutex_expiry).
    pub mutex_expiry: Option<Duration>,
    /// The names of the companion keys, concatenated.
    companions: Box<[u8]>,
    /// Where each name ends in `companions`, in the order of `COMPANIONS`.
    ends: [usize; COMPANIONS.len()],
    /// `slot` and `era` are computed on first use, because only a cluster needs them.
    slot: OnceLock<u16>,
    era: OnceLock<Box<[u8]>>,
    /// Computed on first use, because only a longer lease needs it.
    family: OnceLock<Family>,
    /// Computed on first use, because only a share needs them.
    of_group: OnceLock<[Box<[u8]>; 2]>,
    /// Computed on first use, because only a single flight needs it.
    result: OnceLock<Box<[u8]>>,
}

impl LockKeys {
    /// The names for `key`, or an error message if it cannot name a lock.
    pub fn of(key: &[u8]) -> Result<Self, String> {
        if key.is_empty() {
            return Err("the key is empty: name the thing to be locked".into());
        }
        if key.len() > LONGEST_KEY_BYTES {
            return Err(format!(
                "the key is {} bytes long, more than {LONGEST_KEY_BYTES}: use a digest of it instead",
                key.len()
            ));
        }
        let has_suffix = |suffix: &&str| key.ends_with(suffix.as_bytes());
        let mut suffixes =
            COMPANIONS.iter().chain(&GROUP_COMPANIONS).chain(&SERVER_RECORDS).chain(&[RESULT]);
        if key.starts_with(b"redismutex:{") && suffixes.any(has_suffix) {
            return Err("the key is the name of a record that belongs to another lock \
                        (redismutex:{…}:queue, :grant, :era and the like): choose another name"
                .into());
        }
        let stem = stem(key);
        let length = COMPANIONS.iter().map(|suffix| stem.len() + suffix.len()).sum();
        let mut companions = Vec::with_capacity(length);
        let ends = COMPANIONS.map(|suffix| {
            companions.extend_from_slice(&stem);
            companions.extend_from_slice(suffix.as_bytes());
            companions.len()
        });
        let lock = Key::new(key);
        let companions = companions.into();
        let (slot, era, family, of_group, result) = Default::default();
        let fence_retention = DEFAULT_FENCE_RETENTION;
        let mutex_expiry = None;
        Ok(Self {
            lock,
            fence_retention,
            mutex_expiry,
            companions,
            ends,
            slot,
            era,
            family,
            of_group,
            result,
        })
    }

    /// The names for a key of a cluster's `slot` that is never locked.
    pub(crate) fn unused_in(slot: u16) -> Self {
        let key = format!("redismutex:{{{}}}:unused", number_in_slot(slot));
        Self::of(key.as_bytes()).expect("the key is short, and is no companion")
    }

    /// Whether a lease of `expiry` adds enough to the life of the grant record that a release
    /// should cut that, which costs a command.
    pub(crate) fn is_long_lease(&self, expiry: Duration) -> bool {
        let is_tolerated = expiry <= SHORT_RETENTION && SHORT_RETENTION <= self.fence_retention;
        !is_tolerated && expiry > self.fence_retention / 10
    }

    /// The sorted set of waiters.
    pub fn queue(&self) -> &[u8] {
        &self.companions[..self.ends[0]]
    }

    /// The sorted set of polling waiters, scored by the time until which each counts as alive.
    pub fn seen(&self) -> &[u8] {
        &self.companions[self.ends[0]..self.ends[1]]
    }

    /// The record of the last grant.
    pub fn grant(&self) -> &[u8] {
        &self.companions[self.ends[1]..self.ends[2]]
    }

    /// The record of the last run in a period.
    pub fn last(&self) -> &[u8] {
        &self.companions[self.ends[2]..self.ends[3]]
    }

    /// The key that names the failover pause during which the holder has restored this lock.
    pub fn shown(&self) -> &[u8] {
        &self.companions[self.ends[3]..]
    }

    /// The key that stores the replication id and failover pause of the lock's cluster slot.
    pub fn era(&self) -> &[u8] {
        self.era.get_or_init(|| era_of(self.slot()).into())
    }

    /// The family whose declared leases decide when a failover pause ends for this lock.
    pub(crate) fn family(&self) -> Family {
        *self.family.get_or_init(|| Family::of(self.lock.as_bytes()))
    }

    /// The sorted set of a shared lock's holders, and the hash of their labels.
    pub fn of_group(&self) -> [&[u8]; 2] {
        let name = |suffix: &str| [&stem(self.lock.as_bytes()), suffix.as_bytes()].concat().into();
        self.of_group.get_or_init(|| GROUP_COMPANIONS.map(name)).each_ref().map(|name| &**name)
    }

    /// The result of a single flight.
    pub fn result(&self) -> &[u8] {
        self.result.get_or_init(|| [&stem(self.lock.as_bytes()), RESULT.as_bytes()].concat().into())
    }

    /// The cluster slot of the lock and its companion keys.
    pub fn slot(&self) -> u16 {
        *self.slot.get_or_init(|| slot_of(self.lock.as_bytes()))
    }

    /// The name of a sharded channel in the slot of this lock, for the process `process`.
    pub fn sharded_channel(&self, process: &str) -> String {
        format!("redismutex:{{{}}}:{process}", number_in_slot(self.slot()))
    }

    /// Recovers a lock's key from the name of its grant record.
    pub fn key_of_grant_record(name: &[u8]) -> Option<Key> {
        let inner = name.strip_prefix(b"redismutex:{")?.strip_suffix(b":grant")?;
        let end = inner.iter().position(|byte| *byte == b'}')?;
        let key = match &inner[end + 1..] {
            [] => &inner[..end],
            [b':', key @ ..] => key,
            _ => return None,
        };
        (Self::of(key).ok()?.grant() == name).then(|| Key::new(key))
    }
}

/// The key of a cluster slot's era record: its replication id and failover pause.
pub fn era_of(slot: u16) -> Vec<u8> {
    // A server outside a cluster uses only the slot of "0", so it never builds the slow table.
    let number = if slot == hashed_slot(b"0") { 0 } else { number_in_slot(slot) };
    ["redismutex:{", number.format_into(&mut NumBuffer::new()), "}:era"].concat().into()
}

/// The prefix of a lock's companion keys. [`LockKeys::key_of_grant_record`] is the inverse.
fn stem(key: &[u8]) -> Vec<u8> {
    match hash_tag(key) {
        // If the key has a hash tag, use the same tag, followed by the whole key.
        Some(tag) => [b"redismutex:{", tag, b"}:", key].concat(),
        // Without a tag the whole key is hashed, so it can serve as the tag.
        None if !key.contains(&b'}') => [b"redismutex:{", key, b"}"].concat(),
        // The key's `}` would end a tag early, so the tag is a number in the same slot.
        None => {
            let number = number_in_slot(hashed_slot(key)).to_string();
            [b"redismutex:{", number.as_bytes(), b"}:", key].concat()
        }
    }
}

/// The hash tag of a key: the text between the first `{` and the next `}`, unless that is empty.
/// <https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/>
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let length = key[open + 1..].iter().position(|byte| *byte == b'}')?;
    (length > 0).then(|| &key[open + 1..open + 1 + length])
}

const SLOTS: u16 = 16_384;

/// The slot of a key in a cluster.
pub fn slot_of(key: &[u8]) -> u16 {
    hashed_slot(hash_tag(key).unwrap_or(key))
}

fn hashed_slot(hashed: &[u8]) -> u16 {
    crc16(hashed) % SLOTS
}

/// The smallest number whose decimal text hashes to `slot`. The first call builds a table for all
/// slots, in a few milliseconds.
fn number_in_slot(slot: u16) -> u32 {
    static NUMBERS: OnceLock<Box<[u32]>> = OnceLock::new();
    let numbers = NUMBERS.get_or_init(|| {
        let mut numbers = vec![u32::MAX; usize::from(SLOTS)];
        let mut missing = numbers.len();
        let mut number = 0_u32;
        let mut digits = NumBuffer::new();
        while missing > 0 {
            let found =
                &mut numbers[usize::from(hashed_slot(number.format_into(&mut digits).as_bytes()))];
            if *found == u32::MAX {
                *found = number;
                missing -= 1;
            }
            number += 1;
        }
        numbers.into()
    });
    numbers[usize::from(slot)]
}

/// CRC-16/XMODEM, as the cluster specification requires.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, byte| {
        (0..8).fold(crc ^ (u16::from(*byte) << 8), |crc, _| {
            if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn crc16_is_the_one_of_the_cluster_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
    }

    #[test]
    fn names_read_well_for_ordinary_keys() {
        let names = LockKeys::of(b"invoice:7").unwrap();
        assert_eq!(names.queue(), b"redismutex:{invoice:7}:queue");
        assert_eq!(
            (names.seen(), names.grant()),
            (&b"redismutex:{invoice:7}:seen"[..], &b"redismutex:{invoice:7}:grant"[..])
        );
        let tagged = LockKeys::of(b"a:{user7}:b").unwrap();
        assert_eq!(tagged.grant(), b"redismutex:{user7}:a:{user7}:b:grant");
    }

    #[test]
    fn record_of_another_lock_is_refused_as_a_key() {
        let names = LockKeys::of(b"a:{user7}:b").unwrap();
        for record in [names.queue(), names.seen(), names.grant(), names.result()] {
            assert!(LockKeys::of(record).unwrap_err().contains("another lock"));
        }
        assert!(LockKeys::of(b"redismutex:{user7}:mine").is_ok());
    }

    #[test]
    fn sharded_channel_lies_in_the_slot_of_its_lock() {
        let names = LockKeys::of(b"invoice:7").unwrap();
        assert_eq!(slot_of(names.sharded_channel("1f").as_bytes()), names.slot());
    }

    #[test]
    fn an_empty_or_enormous_key_is_refused_with_the_reason() {
        assert!(LockKeys::of(b"").unwrap_err().contains("empty"));
        assert!(LockKeys::of(&vec![b'x'; 4 << 20]).unwrap_err().contains("4194304"));
    }

    proptest! {
        #[test]
        fn companions_share_the_slot_of_any_key(key in "[{}a-c\\PC]{1,12}") {
            let names = LockKeys::of(key.as_bytes()).unwrap();
            let all = [names.queue(), names.seen(), names.grant(), names.last(), names.shown()];
            for companion in all.into_iter().chain([names.result()]) {
                prop_assert_eq!(slot_of(companion), slot_of(key.as_bytes()));
            }
        }

        #[test]
        fn a_grant_record_tells_its_key(key in "[{}:a-c]{1,12}") {
            let names = LockKeys::of(key.as_bytes()).unwrap();
            prop_assert_eq!(LockKeys::key_of_grant_record(names.grant()), Some(names.lock));
        }

        #[test]
        fn two_keys_never_share_a_companion(a in "[{}:qa-b]{1,8}", b in "[{}:qa-b]{1,8}") {
            prop_assume!(a != b);
            let (a, b) = (LockKeys::of(a.as_bytes()).unwrap(), LockKeys::of(b.as_bytes()).unwrap());
            prop_assert_ne!(a.queue(), b.queue());
        }
    }
}
