//! Finds the narrowest `ACL SETUSER` rules that a user lacks for locks.
//!
//! Each command that a lock needs is tried on keys where it changes nothing. The suggested rules
//! give access only to the user's own key prefix and to the companion keys of its locks.

use super::{command, string_of};
use crate::identity;
use crate::text::escaped;
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Value};
use redismutex_core::protocol::LockKeys;

/// The test key is the user's prefix, this mark and a random token.
const MARK: &str = "doctor:";
/// The prefix of the test key for a user that may use all keys.
const ANYWHERE: &[u8] = b"redismutex:";

/// The current ACL user, and the keys of a test lock that the user should be able to take.
pub(super) struct AclUser {
    name: Option<String>,
    /// Whether the user's key prefix is unknown, so that [`ANYWHERE`] is used instead.
    is_guess: bool,
    pub(super) key: Vec<u8>,
    /// The test lock's `:grant` key, which stores the holder's fence and label.
    pub(super) grant: Vec<u8>,
    /// The test lock's `:last` key, which stores the last run of `once`.
    pub(super) last: Vec<u8>,
    keys: String,
    companions: String,
}

impl AclUser {
    /// Without a `prefix`, takes one from the user's ACL if that is readable.
    pub(super) fn of(mutex: &RedisMutex, prefix: Option<&[u8]>) -> Result<Self, String> {
        let name = command(mutex, &[b"ACL", b"WHOAMI"]).ok().and_then(|reply| string_of(&reply));
        let prefix = prefix.map(<[u8]>::to_vec).or_else(|| own_prefix(mutex, name.as_deref()));
        let is_guess = prefix.is_none();
        let prefix = prefix.unwrap_or_else(|| ANYWHERE.to_vec());
        let random = identity::token().unwrap_or_else(|| std::process::id().to_string());
        let key = [&prefix, MARK.as_bytes(), random.as_bytes()].concat();
        let lock = LockKeys::of(&key)?;
        let grant = lock.grant().to_vec();
        let last = lock.last().to_vec();
        let companions = String::from_utf8_lossy(&grant);
        let companions = companions.split(MARK).next().unwrap_or_default();
        Ok(Self {
            name,
            is_guess,
            keys: format!("~{}*", String::from_utf8_lossy(&prefix)),
            companions: format!("~{companions}*"),
            key,
            grant,
            last,
        })
    }

    /// The command that grants the missing permissions. `None` if none are missing.
    pub(super) fn remedy(&self, mutex: &RedisMutex) -> Option<String> {
        let rules = self.missing(mutex);
        if self.is_guess && rules.contains(&self.keys) {
            return Some(
                "it may not use all keys; give its pattern, as in `redismutex doctor 'app:*'`"
                    .into(),
            );
        }
        (!rules.is_empty()).then(|| setuser(self.name.as_deref(), &rules))
    }

    fn missing(&self, mutex: &RedisMutex) -> Vec<String> {
        // The probes change nothing if their key does not exist. The suffix `-` keeps them off the
        // test lock, which may be held.
        let lock = [&self.key, &b"-"[..]].concat();
        let grant = [&self.grant, &b"-"[..]].concat();
        let lock = lock.as_slice();
        let grant = grant.as_slice();
        let probes: [&[&[u8]]; 22] = [
            &[b"EVAL", b"return 1", b"0"],
            &[b"EVALSHA", b"0000000000000000000000000000000000000000", b"0"],
            &[b"GET", lock],
            &[b"SET", lock, b"-", b"XX", b"PX", b"1"],
            &[b"DEL", lock],
            &[b"EXISTS", lock],
            &[b"PEXPIRE", lock, b"1"],
            &[b"PTTL", lock],
            &[b"GET", grant],
            &[b"TIME"],
            &[b"PUBLISH", b"redismutex:doctor", b"-"],
            &[b"PUBSUB", b"NUMPAT"],
            &[b"ZADD", grant, b"XX", b"0", b"-"],
            &[b"ZCARD", grant],
            &[b"ZPOPMIN", grant],
            &[b"ZRANGE", grant, b"0", b"0"],
            &[b"ZRANK", grant, b"-"],
            &[b"ZREM", grant, b"-"],
            &[b"ZSCORE", grant, b"-"],
            &[b"HGET", grant, b"-"],
            &[b"HDEL", grant, b"-"],
            // The last field has no value, which the server notices only after it checks the ACL.
            &[b"HSET", grant, b"-", b"-", b"-"],
        ];
        let ask = || mutex.servers()?.swap_remove(0).commands(&probes);
        let mut rules = Vec::new();
        for (args, answer) in probes.iter().zip(ask().unwrap_or_default()) {
            let rule = match answer.as_ref().err().and_then(Denied::by) {
                None => continue,
                Some(Denied::Command) => {
                    format!("+{}", String::from_utf8_lossy(args[0]).to_lowercase())
                }
                Some(Denied::Channel) => "&redismutex:*".to_owned(),
                Some(Denied::Key) if args[1] == lock => self.keys.clone(),
                Some(Denied::Key) => self.companions.clone(),
            };
            if !rules.contains(&rule) {
                rules.push(rule);
            }
        }
        rules
    }
}

/// What an ACL has denied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Denied {
    Command,
    Channel,
    Key,
}

impl Denied {
    /// `None` if `error` is no NOPERM.
    pub(super) fn by(error: &Error) -> Option<Self> {
        let error = error.to_string();
        let (_, message) = error.split_once("NOPERM ")?;
        // The wording differs between servers, but always names a command, a channel or a key.
        Some(match message.split(" (").next().unwrap_or_default() {
            message if message.contains("to run the") => Self::Command,
            message if message.contains("channel") => Self::Channel,
            _ => Self::Key,
        })
    }
}

/// The command that gives `rules` to the user `name`.
pub(super) fn setuser(name: Option<&str>, rules: &[String]) -> String {
    escaped(&format!("ACL SETUSER {} {}", name.unwrap_or("USER"), rules.join(" ")))
}

/// A key prefix that the user's ACL allows. `None` if the ACL is unreadable or has none.
fn own_prefix(mutex: &RedisMutex, name: Option<&str>) -> Option<Vec<u8>> {
    let Ok(Value::List(fields)) = command(mutex, &[b"ACL", b"GETUSER", name?.as_bytes()]) else {
        return None;
    };
    let at = fields.iter().position(|field| string_of(field).as_deref() == Some("keys"))?;
    // The patterns are one string since Redis 7, and a list in older versions.
    let patterns = match fields.get(at + 1)? {
        Value::List(patterns) => {
            patterns.iter().filter_map(string_of).collect::<Vec<_>>().join(" ")
        }
        other => string_of(other)?,
    };
    let patterns = patterns.split(' ').map(|pattern| pattern.trim_start_matches('~').as_bytes());
    let prefixes: Vec<&[u8]> = patterns.filter_map(prefix_of).collect();
    if prefixes.contains(&&b""[..]) {
        return Some(ANYWHERE.to_vec());
    }
    prefixes.into_iter().find(|prefix| !prefix.starts_with(ANYWHERE)).map(<[u8]>::to_vec)
}

/// The literal prefix of a pattern of the form `app:*`. `None` for any other pattern.
pub(super) fn prefix_of(pattern: &[u8]) -> Option<&[u8]> {
    let prefix = pattern.strip_suffix(b"*")?;
    let is_literal = !prefix.iter().any(|byte| b"*?[]\\%".contains(byte));
    is_literal.then_some(prefix)
}
