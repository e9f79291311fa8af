//! Finds the narrowest `ACL SETUSER` rules that a user lacks for every kind of lock.
//!
//! One round of them must suffice. A server checks the command before its keys and channels, so a
//! denied command can hide whether those are allowed. Such rules get an `ACL SETUSER` of their own,
//! because a server rejects the whole command if it adds a pattern after `~*` or `&*`.

use super::cure::Cure;
use super::finding::{Blocker, Finding, Kind, add_new, merged};
use super::host::{Host, at_each, hosts, primaries};
use super::needs::{COMMANDS, KEY, Probe, Sender};
use super::probes::Probes;
use super::requirements::ACL;
use super::url::{has_sentinels, is_cluster};
use super::user::{ASK_FOR_PATTERN, AclUser, TaggedKeys};
use crate::exit::fault_of;
use crate::tools::survey::{Role, Survey};
use redismutex::blocking::Server;
use redismutex::unstable::UrlSummary;
use redismutex::{Error, Value};
use redismutex_core::protocol::failover::{CUT, ERA};
use redismutex_core::protocol::{Fault, era_of};

pub(super) const CHECK: &str = "acl";
/// The remedy that other checks of `doctor` print, so that the ACL rules appear once.
const SEE_RULES: &str = "apply the rules of the check acl";
/// A connection to any other database than 0 fails at its SELECT.
const DENIED_DATABASE: &str = "this user may not use database 0; hint: add it to the list in the \
                               user's rule db=, or name one from that list in the URL";
const CHANNELS: &str = "&redismutex:*";
/// The rules without which locks are only slower, or lack a feature.
const DISPENSABLE: &[&str] = &[
    CHANNELS,
    "+publish",
    "+subscribe",
    "+spublish",
    "+ssubscribe",
    "+pubsub",
    "+hget",
    "+hdel",
    "+hset",
];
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

/// The rules that a user lacks at one server.
#[derive(Default)]
pub(super) struct Missing {
    denied: Vec<String>,
    hidden_keys: Vec<String>,
    hidden_channels: Vec<String>,
    /// Commands that the server may not know.
    newer_commands: Vec<String>,
    /// Whether the companions of keys with a hash tag are denied, or cannot be tried.
    may_lack_tagged_keys: bool,
}

/// A permission that the ACL of one server denies.
pub(super) enum Lack {
    Database,
    Rules(Missing),
}

impl Lack {
    /// `None` if the server has stopped answering, which other checks report.
    pub(super) fn at(server: &Server, url: &UrlSummary, user: &AclUser) -> Option<Self> {
        if denies_database(server) {
            return Some(Self::Database);
        }
        match Missing::at(server, url, user) {
            Ok(missing) => Some(Self::Rules(missing)),
            Err(error) if fault_of(&error).is_some_and(Fault::is_acl_denial) => {
                Some(Self::Rules(Missing::all(url, user)))
            }
            Err(_) => None,
        }
    }

    fn findings(&self, host: Host<'_>, user: &AclUser) -> Vec<Finding> {
        let Self::Rules(missing) = self else { return vec![warning(DENIED_DATABASE.into())] };
        let mut findings = missing.findings(Some(host), user);
        if !host.skips_pause() {
            findings.extend(missing.without_records(host.url()));
        }
        if host.listed() > 1 && missing.denied.contains(&cut_rule().rule) {
            let text = "this user may not record that the primary is cut off from its replicas, so \
                        a new process can miss the stop, and a lock can have two holders";
            findings.push(Finding::warning(Kind::TwoHolders, "cut", text).with_hint(SEE_RULES));
        }
        findings
    }
}

fn warning(text: String) -> Finding {
    Finding::warning(Kind::Slows, CHECK, text).breaking(&ACL)
}

/// Finds nothing if the user may do all that locks need at the primaries.
pub(super) fn examine(survey: &Survey, probes: &Probes, user: &AclUser) -> Vec<Finding> {
    let probed = primaries(survey).filter(|host| probes.lack(*host).is_some());
    at_each(probed, |host| {
        probes.lack(host).into_iter().flat_map(move |it| it.findings(host, user))
    })
}

/// Adds the rules that replicas lack. Those that their primary lacks too have a row already.
pub(super) fn add_replicas(
    findings: &mut Vec<Finding>,
    survey: &Survey,
    probes: &Probes,
    user: &AclUser,
) {
    for host in hosts(survey).filter(|it| it.is(Role::Replica) && it.facts().is_some()) {
        let Some(lack) = probes.lack(host) else { continue };
        for mut finding in lack.findings(host, user).into_iter().filter(|it| it.check == CHECK) {
            let is_general = |it: &&mut Finding| it.reads_like(&finding);
            if let Some(row) = findings.iter_mut().find(is_general) {
                row.absorb(finding.at(&host.place()));
                continue;
            }
            let is_needed = |rule: &String| !DISPENSABLE.contains(&rule.as_str());
            if matches!(lack, Lack::Rules(it) if it.denied.iter().any(is_needed)) {
                let risk = "after a failover to this replica, locks may fail, or get two holders";
                finding.text = format!("{risk}, because {}", finding.text);
                finding.kind = Some(Kind::TwoHolders);
            }
            findings.push(finding.of(&host.place()));
        }
    }
}

/// All rules, for a user whose ACL denies a command of the handshake, so that none can be tried.
pub(super) fn without_connection(urls: &[UrlSummary], user: &AclUser) -> Vec<Finding> {
    merged(
        urls.iter().map(|url| (url.address.clone(), Missing::all(url, user).findings(None, user))),
    )
}

/// The row for an ACL that denies the database to a new connection.
pub(super) fn without_database(message: &str) -> Finding {
    Finding::warning(Kind::Blocks(Blocker::Servers), CHECK, message).breaking(&ACL)
}

/// Why the ACL may refuse the test lock at `server`, if no rule can be printed for that.
pub(super) fn obstacle(server: &Server, user: &AclUser) -> Option<&'static str> {
    if denies_database(server) {
        return Some(DENIED_DATABASE);
    }
    (user.is_guess && may_lack_own_keys(server, user)).then_some(ASK_FOR_PATTERN)
}

/// The remedy for a failure that the ACL may have caused. `None` if no rule is missing.
pub(super) fn remedy(user: &AclUser) -> Option<String> {
    user.obstacle.or(user.lacks_rules.then_some(SEE_RULES)).map(str::to_owned)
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

impl Missing {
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
                add_new(&mut missing.denied, [format!("+{}", command.name)]);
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
        Ok(missing)
    }

    fn all(url: &UrlSummary, user: &AclUser) -> Self {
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
                add_new(rules, [format!("+{}", command.name)]);
            }
        }
        missing
    }

    fn findings(&self, host: Option<Host<'_>>, user: &AclUser) -> Vec<Finding> {
        let groups = [
            (&self.denied, "locks need these rules on every server, also on replicas"),
            (&self.hidden_keys, "its keys cannot be tried yet, so unless it has ~*, also"),
            (&self.hidden_channels, "its channels cannot be tried yet, so unless it has &*, also"),
            (&self.newer_commands, "unless the server is Redis 6, also"),
        ];
        let finding = |(rules, why): (&Vec<String>, &str)| {
            let cure = host.map(|host| Cure::acl(host, user, rules));
            warning(format!("{why}: {}", user.setuser(rules))).with_cures(cure)
        };
        let mut findings: Vec<_> =
            groups.into_iter().filter(|(rules, _)| !rules.is_empty()).map(finding).collect();
        if self.may_lack_tagged_keys {
            findings.extend(user.tagged.as_ref().map(without_tagged_keys));
        }
        findings
    }

    /// Says what denied records of the failover pause cost. The test lock cannot show that,
    /// because it leaves them alone.
    fn without_records(&self, url: &UrlSummary) -> Option<Finding> {
        const CHECK: &str = "era";
        let first = record_rules(url).iter().position(|it| self.denied.contains(&it.rule))?;
        let text = |consequence| format!("this user may not {consequence}; hint: {SEE_RULES}");
        Some(match RECORDS.get(first) {
            Some(&"era") => Finding::remedy(
                Kind::TwoHolders,
                CHECK,
                text(
                    "record the pause, so after a restart or a failover a lock may be granted \
                     twice, to two holders at once",
                ),
            ),
            _ => Finding::warning(
                Kind::Slows,
                CHECK,
                text("record the origin of a pause, so `pause --prove` cannot end one early"),
            ),
        })
    }
}

/// Says what the rule for hash tags is for and what else it allows, or why there is none.
fn without_tagged_keys(tagged: &TaggedKeys) -> Finding {
    let remedy = match tagged.rule() {
        Some(rule) => format!(
            "that rule is {rule} in the row `acl`. Leave it out if you have no such names, because \
             it also matches others' keys that contain }}:{}",
            tagged.prefix
        ),
        None => "if you have such keys, give a pattern whose prefix ends in a separator, as in \
                 `redismutex doctor 'app:*'`, to see their rule"
            .to_owned(),
    };
    let risk = "a lock whose name has braces (a hash tag), like the default key of a Celery task, \
                needs a rule of its own, or it can have two holders after a restart or a failover";
    Finding::warning(Kind::TwoHolders, "tags", format!("{risk}: {remedy}"))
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
    let own = KeyRule { rule: user.keys.clone(), example: user.key.clone() };
    let companions = KeyRule { rule: user.companions.clone(), example: user.grant.clone() };
    let records = record_rules(url).into_iter().chain(user.needs_cut.then(cut_rule));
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

fn cut_rule() -> KeyRule {
    KeyRule { rule: format!("~{}", String::from_utf8_lossy(CUT)), example: CUT.to_vec() }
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
