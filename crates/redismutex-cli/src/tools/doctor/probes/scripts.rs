//! Finds the refusals after which a client's locks obey no failover pause.
//!
//! The test lock cannot show them all: it ignores pauses, and only a waiter or a pause needs some
//! of the commands. So each command and key is tried in a script of its own.

use crate::exit::fault_of;
use crate::server::shard::{cluster_scheme, is_only_shard};
use crate::tools::doctor::needs::{COMMANDS, KEY, Probe};
use crate::tools::survey::is_cluster;
use redismutex::blocking::Server;
use redismutex::unstable::UrlSummary;
use redismutex_core::protocol::failover::ERA;
use redismutex_core::protocol::{Fault, LockKeys, era_of};

/// The entries of [`COMMANDS`] with a key that the scripts of a mutex can do without.
const DISPENSABLE: [&str; 3] = ["hget", "hdel", "hset"];
const NOTHING: &[u8] = b"return 1";
const CALL: &[u8] = b"return redis.call((table.unpack or unpack)(ARGV))";
const HAS_REPLID: &[u8] = b"local info = redis.pcall('INFO', 'replication') \
    return type(info) == 'string' and string.find(info, 'master_replid:%x') and 1 or 0";

/// A command or a key that one server refuses.
pub(crate) struct Refusal {
    pub(crate) what: String,
    /// `None` if the remedy is to allow it.
    pub(crate) remedy: Option<String>,
    pub(crate) includes_info: bool,
    /// Whether the server grants this user no lock at all.
    pub(crate) includes_set: bool,
}

impl Refusal {
    pub(crate) fn of(what: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: None, includes_info: false, includes_set: false }
    }
}

/// Tries the scripts with `key`, which belongs to `server` and does not exist.
pub(super) fn refusals(server: &Server, url: &UrlSummary, key: &[u8]) -> Vec<Refusal> {
    LockKeys::of(key).map(|lock| Trial { server, url, key }.refusals(&lock)).unwrap_or_default()
}

/// The scripts that are tried at one server. They change nothing.
struct Trial<'a> {
    server: &'a Server,
    url: &'a UrlSummary,
    /// A key of this server that does not exist.
    key: &'a [u8],
}

impl Trial<'_> {
    fn refusals(&self, lock: &LockKeys) -> Vec<Refusal> {
        match self.refusal_of(NOTHING, &[], &[]) {
            None => {}
            // The user may not take this lock at all, which the check `acquire` reports.
            Some(fault) if fault.is_acl_denial() && !fault.is_acl_denial_of_command() => {
                return Vec::new();
            }
            Some(_) => return vec![Refusal::of("EVAL")],
        }
        let mut refused = Vec::new();
        let mut commands = self.refused_commands();
        let includes_set = commands.contains(&"SET");
        let includes_info = self.hides_replication_id();
        commands.extend(includes_info.then_some("INFO or its master_replid"));
        if !commands.is_empty() {
            refused.push(format!("{} inside scripts", commands.join(", ")));
        }
        if self.refusal_of(NOTHING, &[lock.queue(), lock.grant()], &[]).is_some() {
            refused.push("redismutex's own keys beside each lock".into());
        }
        let era = if is_cluster(self.url) { era_of(lock.slot()) } else { ERA.to_vec() };
        let mut refusals = Vec::new();
        match self.refusal_of(NOTHING, &[&era], &[]) {
            Some(fault) if !fault.is_acl_denial() => refusals.push(self.several_slots()),
            Some(_) if self.url.deployment.grants_at_once() => {}
            // The slot is random, and equal findings of the shards are merged.
            Some(_) if is_cluster(self.url) => refused.push("the keys redismutex:*:era".into()),
            Some(_) => refused.push(format!("the key {}", String::from_utf8_lossy(&era))),
            None => {}
        }
        if !refused.is_empty() {
            refusals.push(Refusal {
                includes_info,
                includes_set,
                ..Refusal::of(refused.join(", and "))
            });
        }
        refusals
    }

    fn refused_commands(&self) -> Vec<&'static str> {
        let mut refused = Vec::new();
        for command in COMMANDS.iter().filter(|it| !DISPENSABLE.contains(&it.name)) {
            let Probe::Request(words) = command.probe else { continue };
            let word = |it: &&'static str| if *it == KEY { self.key } else { it.as_bytes() };
            let is_in_scripts = words.contains(&KEY) || command.name == "time";
            let arguments: Vec<_> = words.iter().map(word).collect();
            if is_in_scripts && self.refusal_of(CALL, &[], &arguments).is_some() {
                refused.push(words[0]);
            }
        }
        refused
    }

    fn hides_replication_id(&self) -> bool {
        let replid = self.server.command(&[&b"EVAL"[..], HAS_REPLID, b"1", self.key]);
        replid.is_ok_and(|reply| reply.int() != Some(1))
    }

    fn several_slots(&self) -> Refusal {
        let scheme = cluster_scheme(self.url);
        let remedy = match is_only_shard(self.url, self.server) {
            true => format!("this server belongs to a cluster, so write {scheme} in the URL"),
            false => format!(
                "use a database without shards, or {scheme} if the service offers that protocol"
            ),
        };
        Refusal { remedy: Some(remedy), ..Refusal::of("keys of several slots in one script") }
    }

    /// Runs `script` with the test key and `more_keys`. Returns its error if a client would fall
    /// back after it.
    fn refusal_of(&self, script: &[u8], more_keys: &[&[u8]], arguments: &[&[u8]]) -> Option<Fault> {
        let count = (1 + more_keys.len()).to_string();
        let words = [&[b"EVAL", script, count.as_bytes(), self.key], more_keys, arguments].concat();
        let error = self.server.command(&words).err()?;
        fault_of(&error).filter(|fault| fault.is_command_refusal()).cloned()
    }
}
