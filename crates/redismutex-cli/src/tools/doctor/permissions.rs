//! What a user may do, and the narrowest rules that give it what it lacks for locks.
//!
//! Asks by doing: each command that a lock needs, on keys where it changes nothing. The rules are
//! those of ACL SETUSER, and open no keys but those that the user has already and their companions.

use super::command;
use crate::identity;
use crate::text::escaped;
use redismutex::Value;
use redismutex::blocking::RedisMutex;
use redismutex_core::protocol::LockKeys;

/// Where a user's keys end and ours begin, in the key of the lock that is tried.
const MARK: &str = "doctor:";
/// What the keys of a user without limits begin with.
const ANYWHERE: &[u8] = b"redismutex:";

/// The user that we are, and a lock that it should be able to take.
pub(super) struct Account {
    name: Option<String>,
    /// Whether the user's keys begin like the one that is tried, or it was only a guess.
    is_guess: bool,
    /// The lock's key.
    pub(super) key: Vec<u8>,
    /// The record of its last grant.
    pub(super) grant: Vec<u8>,
    keys: String,
    companions: String,
}

impl Account {
    /// `prefix`: what keys begin with; `None`: as the user's own ACL says, if it may read that.
    pub(super) fn of(mutex: &RedisMutex, prefix: Option<&[u8]>) -> Result<Self, String> {
        let name = command(mutex, &[b"ACL", b"WHOAMI"]).ok().and_then(|reply| text(&reply));
        let prefix = prefix.map(<[u8]>::to_vec).or_else(|| own_prefix(mutex, name.as_deref()));
        let is_guess = prefix.is_none();
        let prefix = prefix.unwrap_or_else(|| ANYWHERE.to_vec());
        let random = identity::token().unwrap_or_else(|| std::process::id().to_string());
        let key = [&prefix, MARK.as_bytes(), random.as_bytes()].concat();
        let grant = LockKeys::of(&key)?.grant().to_vec();
        let companions = String::from_utf8_lossy(&grant);
        let companions = companions.split(MARK).next().unwrap_or_default();
        Ok(Self {
            name,
            is_guess,
            keys: format!("~{}*", String::from_utf8_lossy(&prefix)),
            companions: format!("~{companions}*"),
            key,
            grant,
        })
    }

    /// What an administrator can do about what this user may not; `None` where it lacks nothing.
    pub(super) fn remedy(&self, mutex: &RedisMutex) -> Option<String> {
        let rules = self.missing(mutex);
        if self.is_guess && rules.contains(&self.keys) {
            return Some(
                "it may not use all keys; say which, as in `redismutex doctor 'app:*'`".into(),
            );
        }
        let name = self.name.as_deref().unwrap_or("USER");
        (!rules.is_empty()).then(|| escaped(&format!("ACL SETUSER {name} {}", rules.join(" "))))
    }

    fn missing(&self, mutex: &RedisMutex) -> Vec<String> {
        // Each of them does nothing to a key that is not there; the lock itself may be held just
        // now.
        let (lock, grant) = ([&self.key, &b"-"[..]].concat(), [&self.grant, &b"-"[..]].concat());
        let (lock, grant) = (lock.as_slice(), grant.as_slice());
        let probes: [&[&[u8]]; 19] = [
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
        ];
        let ask = || mutex.servers()?.swap_remove(0).commands(&probes);
        let mut rules = Vec::new();
        for (words, answer) in probes.iter().zip(ask().unwrap_or_default()) {
            let Some(error) = answer.err().map(|error| error.to_string()) else { continue };
            let Some((_, said)) = error.split_once("NOPERM ") else { continue };
            // Servers word it differently, but all name what it is about.
            let said = said.split(" (").next().unwrap_or_default();
            let rule = if said.contains("to run the") {
                format!("+{}", String::from_utf8_lossy(words[0]).to_lowercase())
            } else if said.contains("channel") {
                "&redismutex:*".to_owned()
            } else if words[1] == lock {
                self.keys.clone()
            } else {
                self.companions.clone()
            };
            if !rules.contains(&rule) {
                rules.push(rule);
            }
        }
        rules
    }
}

/// What keys begin with that the user's ACL allows; `None` where that is not told.
fn own_prefix(mutex: &RedisMutex, name: Option<&str>) -> Option<Vec<u8>> {
    let Ok(Value::List(fields)) = command(mutex, &[b"ACL", b"GETUSER", name?.as_bytes()]) else {
        return None;
    };
    let at = fields.iter().position(|field| text(field).as_deref() == Some("keys"))?;
    // One text since version 7, a list before.
    let patterns = match fields.get(at + 1)? {
        Value::List(patterns) => patterns.iter().filter_map(text).collect::<Vec<_>>().join(" "),
        other => text(other)?,
    };
    let patterns = patterns.split(' ').map(|pattern| pattern.trim_start_matches('~').as_bytes());
    let prefixes: Vec<&[u8]> = patterns.filter_map(prefix_of).collect();
    if prefixes.contains(&&b""[..]) {
        return Some(ANYWHERE.to_vec());
    }
    prefixes.into_iter().find(|prefix| !prefix.starts_with(ANYWHERE)).map(<[u8]>::to_vec)
}

/// What all keys that match `pattern` begin with, if that is all it asks for: `app:` of `app:*`.
pub(super) fn prefix_of(pattern: &[u8]) -> Option<&[u8]> {
    let prefix = pattern.strip_suffix(b"*")?;
    let is_plain = !prefix.iter().any(|byte| b"*?[]\\%".contains(byte));
    is_plain.then_some(prefix)
}

fn text(reply: &Value) -> Option<String> {
    match reply {
        Value::Bytes(text) => Some(String::from_utf8_lossy(text).into_owned()),
        _ => None,
    }
}
