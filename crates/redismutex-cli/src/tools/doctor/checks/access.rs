//! Whether the user may do all that locks need, and what each refusal costs.

use super::restarts::DOUBTED_UPTIME;
use super::table::{Check, Requirement, read_primaries, read_servers};
use crate::tools::doctor::advice;
use crate::tools::doctor::finding::{Blocker, Finding, Kind, Row, distinct};
use crate::tools::doctor::host::{Host, SEE_RULES, TestLock};
use crate::tools::doctor::probes::acl::{CHANNELS, DENIED_DATABASE, Denial, MissingRules};
use crate::tools::doctor::probes::scripts::Refusal;
use crate::tools::doctor::user::{ASK_FOR_PATTERN, AclUser};
use crate::tools::survey::Role;
use redismutex::unstable::UrlSummary;
use redismutex_core::AfterRestart;
use redismutex_core::protocol::Fault;
use redismutex_core::protocol::failover::INFO_MAY_BE_WITHHELD;

const ROW: &str = "acl";
/// The rules without which locks are only slower, or lack a feature.
const OPTIONAL_RULES: &[&str] =
    &[CHANNELS, "+publish", "+subscribe", "+spublish", "+ssubscribe", "+pubsub"];

pub(super) static ACL: Requirement = Requirement {
    name: "acl",
    wanted: "Every server allows the login, `INFO`, scripts, `WAIT` and redismutex's own keys",
    harm: "locks fail, or obey no pause",
    checks: &[
        Check::many(ROW, read_servers, rules_to_add),
        Check::one("era", |it| it.is_read_primary() && !it.skips_pause(), pause_records),
        Check::one("cut", |it| it.is_read_primary() && it.replica_count() > 1, partition_record),
        Check::one("leases", relies_on_declarations, declared_leases),
        Check::one("tags", read_primaries, tagged_keys),
        Check::many("fallback", read_primaries, fallbacks),
    ],
};

/// `None` if the ACL was not probed, or denies the whole database.
fn missing_rules(host: Host<'_>) -> Option<&MissingRules> {
    match host.denial()? {
        Denial::Rules(missing) => Some(missing),
        Denial::Database => None,
    }
}

/// Lists the missing rules. At a primary, the other rows show what they cost.
fn rules_to_add(host: Host<'_>) -> Vec<Finding> {
    let missing = match host.denial() {
        None => return Vec::new(),
        Some(Denial::Database) => return vec![Finding::new(Kind::Slows, DENIED_DATABASE)],
        Some(Denial::Rules(missing)) => missing,
    };
    let is_needed = |rule: &String| !OPTIONAL_RULES.contains(&rule.as_str());
    let differs_from_primary = host.is(Role::Replica) && host.denial() != host.primary().denial();
    let (kind, risk) = match differs_from_primary && missing.denied.iter().any(is_needed) {
        true => (
            Kind::TwoHolders,
            "after a failover to this replica, locks may fail, or get two holders, because ",
        ),
        false => (Kind::Slows, ""),
    };
    let finding = |(rules, why)| {
        let cure = advice::acl(Some(host), &host.evidence.user.name, rules);
        Finding::new(kind, format!("{risk}{why}")).with_cures([cure])
    };
    rule_groups(missing).map(finding).collect()
}

/// Each group gets an `ACL SETUSER` of its own, because a server rejects the whole command if it
/// adds a pattern after `~*` or `&*`.
fn rule_groups(missing: &MissingRules) -> impl Iterator<Item = (&[String], &'static str)> {
    let groups: [(&[String], _); 4] = [
        (&missing.denied, "locks need these rules on every server, also on replicas"),
        (&missing.hidden_keys, "its keys cannot be tried yet, so unless it has ~*, also"),
        (&missing.hidden_channels, "its channels cannot be tried yet, so unless it has &*, also"),
        (&missing.newer_commands, "unless the server is Redis 6, also"),
    ];
    groups.into_iter().filter(|(rules, _)| !rules.is_empty())
}

/// The rows for an ACL that denies the handshake, so that no rule can be tried.
pub(crate) fn without_connection(denial: &Fault, urls: &[UrlSummary], user: &AclUser) -> Vec<Row> {
    let row = |finding| Row { requirement: Some(ACL.name), ..Row::general(ROW, finding) };
    if !denial.is_acl_denial_of_command() {
        // The ACL denies the database, and the message names it.
        return vec![row(Finding::blocks(&denial.message))];
    }
    let all: Vec<_> = urls.iter().map(|url| MissingRules::all(url, user)).collect();
    let finding = |(rules, why): (&[String], &str)| {
        Finding::blocks(why).with_cures([advice::acl(None, &user.name, rules)])
    };
    let mut rows: Vec<_> =
        distinct(all.iter().flat_map(rule_groups)).into_iter().map(finding).map(row).collect();
    rows.extend(tagged_keys_finding(user).map(|finding| Row::general("tags", finding)));
    if user.is_guess {
        let finding = Finding::new(Kind::Blocks(Blocker::TestLock), ASK_FOR_PATTERN);
        rows.push(Row::general("acquire", finding));
    }
    rows
}

/// The test lock cannot show what denied records of the pause cost, because it leaves them alone.
fn pause_records(host: Host<'_>) -> Option<Finding> {
    let (kind, text) = match missing_rules(host)?.lacked_record(host.url())? {
        "era" => (
            Kind::TwoHolders,
            "this user may not record the pause, so after a restart or a failover a lock may be \
             granted twice, to two holders at once",
        ),
        _ => (
            Kind::Slows,
            "this user may not record the origin of a pause, so `pause --prove` cannot end one early",
        ),
    };
    Some(Finding::new(kind, text).with_hint(SEE_RULES))
}

fn partition_record(host: Host<'_>) -> Option<Finding> {
    let text = "this user may not record that the primary is cut off from its replicas, so a new \
                process can miss the stop, and a lock can have two holders";
    let is_denied = missing_rules(host)?.lacks_cut();
    is_denied.then(|| Finding::new(Kind::TwoHolders, text).with_hint(SEE_RULES))
}

/// No key opens early in a cluster or a quorum.
fn relies_on_declarations(host: Host<'_>) -> bool {
    let has_one_primary = !host.is_cluster() && !host.evidence.is_quorum();
    host.is_read_primary() && has_one_primary && !host.skips_pause()
}

fn declared_leases(host: Host<'_>) -> Option<Finding> {
    let text = "this user may not declare its leases, so it waits for the whole of each pause. \
                Other users may wait only 7s for its longer leases, which can give a lock two \
                holders";
    let is_denied = missing_rules(host)?.lacks_leases();
    is_denied.then(|| Finding::new(Kind::TwoHolders, text).with_hint(SEE_RULES))
}

fn tagged_keys(host: Host<'_>) -> Option<Finding> {
    missing_rules(host)?.may_lack_tagged_keys.then(|| tagged_keys_finding(host.evidence.user))?
}

/// Says what the rule for hash tags is for and what else it allows, or why there is none.
fn tagged_keys_finding(user: &AclUser) -> Option<Finding> {
    let tagged = user.tagged.as_ref()?;
    let remedy = match tagged.rule() {
        Some(rule) => format!(
            "that rule is {rule} in the row `acl`. It also matches others' keys that contain }}:{}",
            tagged.prefix
        ),
        None => "give a pattern whose prefix ends in a separator, as in `redismutex doctor \
                 'app:*'`, to see their rule"
            .to_owned(),
    };
    let risk = "a lock whose name has braces (a hash tag), like the default key of a Celery task, \
                needs a rule of its own, or it can have two holders after a restart or a failover";
    Some(Finding::new(Kind::TwoHolders, format!("{risk}: {remedy}")))
}

/// The refusals that make a client fall back to weaker commands. If the test lock has fallen back
/// and no probe shows why, that is reported instead.
fn fallbacks(host: Host<'_>) -> Vec<Finding> {
    let evidence = host.evidence;
    if evidence.test_lock == TestLock::FellBack && !evidence.primaries().any(Host::falls_back) {
        return vec![fallback(host, &Refusal::of("a script of the test lock"))];
    }
    host.probe().iter().flat_map(|it| &it.refusals).map(|it| fallback(host, it)).collect()
}

fn fallback(host: Host<'_>, refusal: &Refusal) -> Finding {
    let Refusal { what, remedy, includes_info, includes_set } = refusal;
    if *includes_set {
        let text = format!("the server refuses {what}, so this user gets no lock at all there");
        return Finding::new(Kind::Slows, text);
    }
    let text = format!(
        "the server refuses {what}. A client that meets this refusal obeys no pause, so {}",
        risk_of_fallback(host)
    );
    let remedy = remedy.as_deref().unwrap_or(match host.evidence.lacks_rules() {
        true => {
            "allow what is refused, by the rules in the row `acl` or in the server's configuration"
        }
        false => "allow what is refused in the server's configuration",
    });
    let mut hint =
        format!("{remedy}, and then restart the running clients, which otherwise stay unprotected");
    if *includes_info {
        hint += &format!("; {INFO_MAY_BE_WITHHELD}");
    }
    Finding::new(Kind::TwoHolders, text).with_hint(hint)
}

/// A client that has fallen back may still wait at a server that has just started.
fn risk_of_fallback(host: Host<'_>) -> String {
    const EITHER: &str = "a restart or a failover can give a lock two holders";
    let has_uptime = host.facts().and_then(|it| it.number("uptime_in_seconds")).is_some();
    let shows_restarts = has_uptime && host.field("run_id").is_some();
    let waits = !host.skips_pause() && host.settings().after_restart != Some(AfterRestart::Local);
    match host.field("master_replid") {
        _ if !shows_restarts || !waits => EITHER.into(),
        None => format!("{EITHER}. {DOUBTED_UPTIME}"),
        Some(_) => "a failover can give a lock two holders. After a restart, this URL waits until \
                    the server's uptime exceeds its longest lease"
            .into(),
    }
}
