//! Finds the narrowest `ACL SETUSER` rules that a user lacks for every kind of lock.
//!
//! One round of them must suffice. A server checks the command before its keys and channels, so a
//! denied command can hide whether those are allowed.

use crate::exit::fault_of;
use crate::tools::doctor::finding::distinct;
use crate::tools::doctor::needs::{COMMANDS, KEY, Probe, Sender};
use crate::tools::doctor::user::{ASK_FOR_PATTERN, AclUser};
use crate::tools::survey::{has_sentinels, is_cluster};
use redismutex::blocking::Server;
use redismutex::unstable::UrlSummary;
use redismutex::{Error, Value};
use redismutex_core::protocol::era_of;
use redismutex_core::protocol::failover::{CUT, ERA, LEASES};

/// A connection to any other database than 0 fails at its SELECT.
pub(crate) const DENIED_DATABASE: &str = "this user may not use database 0; hint: add it to the list in the \
                               user's rule db=, or name one from that list in the URL";
pub(crate) const CHANNELS: &str = "&redismutex:*";
/// The rules for the commands that read and write the hash of declared leases.
const HASH_COMMANDS: [&str; 3] = ["+hget", "+hdel", "+hset"];
/// The last part of the name of each key that records the failover pause. Without the first, there
/// is no pause.
const RECORDS: &[&str] = &["era", "lineage"];
const CLUSTER_RECORDS: &[&str] = &["era", "lineage", "inherited"];
/// Any slot but that of [`ERA`], which the rules for a single server allow too.
const PROBED_SLOT: u16 = 0;

/// The ACL user's access to a key or a channel.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Allowed,
    Denied,
    /// The commands that would show it are denied.
    Hidden,
}

impl Access {
    /// The access that `reply` shows for the key or the channel of its request.
    fn by<T>(reply: &Result<T, Error>) -> Self {
        match reply.as_ref().err().and_then(fault_of) {
            Some(fault) if fault.is_acl_denial_of_command() => Self::Hidden,
            Some(fault) if fault.is_acl_denial() => Self::Denied,
            _ => Self::Allowed,
        }
    }
}

/// A key pattern that locks need.
struct KeyRule {
    rule: String,
    /// A key that it matches.
    example: Vec<u8>,
}

impl KeyRule {
    fn exactly(key: &[u8]) -> Self {
        Self { rule: format!("~{}", String::from_utf8_lossy(key)), example: key.to_vec() }
    }
}

/// The rules that a user lacks at one server.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct MissingRules {
    pub(crate) denied: Vec<String>,
    pub(crate) hidden_keys: Vec<String>,
    pub(crate) hidden_channels: Vec<String>,
    /// Commands that the server may not know.
    pub(crate) newer_commands: Vec<String>,
    /// Whether the companions of keys with a hash tag are denied, or cannot be tried.
    pub(crate) may_lack_tagged_keys: bool,
}

/// What the ACL of one server denies: the whole database, or what these rules would allow.
#[derive(PartialEq, Eq)]
pub(crate) enum Denial {
    Database,
    Rules(MissingRules),
}

impl Denial {
    /// `None` if the server has stopped answering, which other checks report.
    pub(super) fn at(server: &Server, url: &UrlSummary, user: &AclUser) -> Option<Self> {
        let missing = match MissingRules::at(server, url, user) {
            Ok(missing) => missing,
            Err(error) if fault_of(&error)?.is_acl_denial() => MissingRules::all(url, user),
            Err(_) => return None,
        };
        Some(if denies_database(server) { Self::Database } else { Self::Rules(missing) })
    }
}

/// Why the ACL may refuse the test lock at `server`, if no rule can be printed for that.
pub(crate) fn obstacle(server: &Server, user: &AclUser) -> Option<&'static str> {
    if denies_database(server) {
        return Some(DENIED_DATABASE);
    }
    (user.is_guess && may_lack_own_keys(server, user)).then_some(ASK_FOR_PATTERN)
}

/// Whether the ACL keeps this user from the URL's database, as it can since Valkey 9.1. Only that
/// explains a denial of an allowed command that names no key and no channel.
fn denies_database(server: &Server) -> bool {
    let access = |words: &[&str]| Access::by(&server.command(words));
    match access(&["EVAL", "return 1", "0"]) {
        Access::Hidden => access(&["DBSIZE"]) == Access::Denied,
        shown => shown == Access::Denied,
    }
}

/// Whether the ACL keeps `user` from the keys of its test lock, or hides that.
fn may_lack_own_keys(server: &Server, user: &AclUser) -> bool {
    key_access(server, &user.key).is_ok_and(|access| access != Access::Allowed)
}

impl MissingRules {
    fn at(server: &Server, url: &UrlSummary, user: &AclUser) -> Result<Self, Error> {
        let mut missing = Self::default();
        for KeyRule { rule, example } in key_rules(url, user) {
            match key_access(server, &example)? {
                Access::Allowed => {}
                Access::Denied => missing.denied.push(rule),
                Access::Hidden => missing.hidden_keys.push(rule),
            }
        }
        if let Some(tagged) = &user.tagged {
            missing.may_lack_tagged_keys = key_access(server, &tagged.grant)? != Access::Allowed;
        }
        let mut channels = Access::Hidden;
        for command in COMMANDS.iter().filter(|it| sends(url, it.sender)) {
            let access = match command.probe {
                Probe::Request(words) => Access::by(&answer(server, words, &user.key)?),
                Probe::Subscription(channel) => Access::by(&server.subscribe(channel)),
            };
            if access == Access::Hidden {
                missing.denied.push(format!("+{}", command.name));
            } else if ["publish", "subscribe"].contains(&command.name) && channels != Access::Denied
            {
                channels = access;
            }
        }
        match channels {
            Access::Allowed => {}
            Access::Denied => missing.denied.push(CHANNELS.into()),
            Access::Hidden => missing.hidden_channels.push(CHANNELS.into()),
        }
        Ok(Self { denied: distinct(missing.denied), ..missing })
    }

    /// All rules, for a user whose ACL keeps them from being tried.
    pub(crate) fn all(url: &UrlSummary, user: &AclUser) -> Self {
        let mut missing = Self {
            hidden_keys: key_rules(url, user).into_iter().map(|it| it.rule).collect(),
            hidden_channels: vec![CHANNELS.into()],
            may_lack_tagged_keys: true,
            ..Self::default()
        };
        for command in COMMANDS {
            let rules = match command.sender {
                Sender::ShardedPubSub => &mut missing.newer_commands,
                _ => &mut missing.denied,
            };
            if sends(url, command.sender) || command.sender == Sender::Database {
                rules.push(format!("+{}", command.name));
            }
        }
        Self { denied: distinct(missing.denied), ..missing }
    }

    pub(crate) fn lacks_cut(&self) -> bool {
        self.denied.contains(&KeyRule::exactly(CUT).rule)
    }

    /// Whether the hash of declared leases is denied, or a command for it.
    pub(crate) fn lacks_leases(&self) -> bool {
        let key = KeyRule::exactly(LEASES).rule;
        self.denied.iter().any(|rule| *rule == key || HASH_COMMANDS.contains(&rule.as_str()))
    }

    /// The last part of the name of the first record of the failover pause that is denied.
    pub(crate) fn lacked_record(&self, url: &UrlSummary) -> Option<&'static str> {
        let first = record_rules(url).iter().position(|it| self.denied.contains(&it.rule))?;
        Some(CLUSTER_RECORDS[first])
    }
}

/// Whether every client with this URL sends the commands of `sender`.
fn sends(url: &UrlSummary, sender: Sender) -> bool {
    match sender {
        Sender::All => true,
        // A connection shows that SELECT is allowed or not needed.
        Sender::Database => false,
        Sender::Failover => is_cluster(url) || has_sentinels(url),
        Sender::Cluster | Sender::ShardedPubSub => is_cluster(url),
    }
}

fn key_rules(url: &UrlSummary, user: &AclUser) -> Vec<KeyRule> {
    let own = KeyRule { rule: user.lock_rule.clone(), example: user.key.clone() };
    let companions = KeyRule { rule: user.companion_rule.clone(), example: user.grant.clone() };
    let cut = user.needs_cut.then(|| KeyRule::exactly(CUT));
    let leases = (!is_cluster(url)).then(|| KeyRule::exactly(LEASES));
    let records = record_rules(url).into_iter().chain(cut).chain(leases);
    if user.is_guess {
        records.collect()
    } else if own.rule == "~*" {
        // The server would reject any further pattern.
        vec![own]
    } else {
        [own, companions].into_iter().chain(tagged_rule(user)).chain(records).collect()
    }
}

fn tagged_rule(user: &AclUser) -> Option<KeyRule> {
    let tagged = user.tagged.as_ref()?;
    Some(KeyRule { rule: tagged.rule()?, example: tagged.grant.clone() })
}

fn record_rules(url: &UrlSummary) -> Vec<KeyRule> {
    let records = if is_cluster(url) { CLUSTER_RECORDS } else { RECORDS };
    let era = if is_cluster(url) { era_of(PROBED_SLOT) } else { ERA.to_vec() };
    let era = String::from_utf8_lossy(&era);
    let prefix = era.trim_end_matches("era");
    let pattern = if is_cluster(url) { "redismutex:*:" } else { prefix };
    let rule = |record| KeyRule {
        rule: format!("~{pattern}{record}"),
        example: format!("{prefix}{record}").into(),
    };
    records.iter().map(rule).collect()
}

/// Whether this user may both read and write `key`. Changes nothing.
fn key_access(server: &Server, key: &[u8]) -> Result<Access, Error> {
    let access = |words| answer(server, words, key).map(|reply| Access::by(&reply));
    // A script needs both permissions for each of its keys.
    let both = access(&["EVAL", "return 1", "1", KEY])?;
    if both != Access::Hidden {
        return Ok(both);
    }
    // The server notices that the time is no number only after it has checked the ACL.
    Ok(match [access(&["GET", KEY])?, access(&["PEXPIRE", KEY, "-"])?] {
        [Access::Allowed, Access::Allowed] => Access::Allowed,
        either if either.contains(&Access::Denied) => Access::Denied,
        _ => Access::Hidden,
    })
}

/// The server's reply to `words`, with `key` for [`KEY`]. The outer error says that none came.
fn answer(server: &Server, words: &[&str], key: &[u8]) -> Result<Result<Value, Error>, Error> {
    let words: Vec<_> =
        words.iter().map(|it| if *it == KEY { key } else { it.as_bytes() }).collect();
    Ok(server.commands(&[words])?.pop().unwrap_or(Ok(Value::Nil)))
}
