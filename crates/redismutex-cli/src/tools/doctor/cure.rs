//! Advice as values. Each cure is tried on a copy of the survey before it is printed.

use super::finding::{Finding, Kind};
use super::host::Host;
use super::sentinels::is_down;
use super::user::AclUser;
use crate::text::escaped;
use crate::tools::survey::{Role, Survey};
use redismutex::unstable::UrlSummary;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cure {
    change: Change,
    /// The lines for a shell. There are none if the server offers no command for the change.
    pub(super) commands: Vec<String>,
    /// Whether the cure may add a risk of two holders, which its hint then has to state.
    adds_risk: bool,
}

/// The change that a cure makes in the survey. `at` is the index of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    Settings {
        at: usize,
        settings: Vec<(&'static str, &'static str)>,
    },
    /// The Sentinel forgets the servers that are down, and counts `replicas`.
    SentinelReset {
        at: usize,
        replicas: u32,
    },
    Urls(Vec<String>),
    /// The survey has no ACL. The rules are those that the server itself has just refused.
    Acl,
    /// The pause ends by itself.
    Wait,
}

impl Cure {
    fn new(change: Change, commands: Vec<String>) -> Self {
        Self { change, commands, adds_risk: false }
    }

    pub(super) fn config(host: Host<'_>, settings: Vec<(&'static str, &'static str)>) -> Self {
        let is_offered = |name: &str| {
            host.facts().is_some_and(|it| it.denies_config || it.config.contains_key(name))
        };
        let command = |&(name, value): &(&str, &str)| match host.is(Role::Sentinel) {
            true => redis_cli(host, &["SENTINEL", "SET", host.setting("name")?, name, value]),
            false if is_offered(name) => redis_cli(host, &["CONFIG", "SET", name, value]),
            false => None,
        };
        let commands = settings.iter().filter_map(command).collect();
        Self::new(Change::Settings { at: host.at, settings }, commands)
    }

    pub(super) fn acl(host: Host<'_>, user: &AclUser, rules: &[String]) -> Self {
        let mut words = vec!["ACL", "SETUSER", &user.name];
        words.extend(rules.iter().map(String::as_str));
        Self::new(Change::Acl, redis_cli(host, &words).into_iter().collect())
    }

    /// SENTINEL RESET at each Sentinel of `primary`.
    pub(super) fn resets(primary: Host<'_>) -> impl Iterator<Item = Self> {
        let replicas = primary.connected().unwrap_or(0);
        primary.peers(Role::Sentinel).filter_map(move |host| {
            let command = redis_cli(host, &["SENTINEL", "RESET", host.setting("name")?])?;
            let change = Change::SentinelReset { at: host.at, replicas };
            Some(Self::new(change, vec![command]))
        })
    }

    pub(super) fn urls(urls: Vec<String>) -> Self {
        let commands = vec![format!("export REDISMUTEX_URL={}", quoted(&urls.join(" ")))];
        Self::new(Change::Urls(urls), commands)
    }

    /// The only cure that adds a risk: `urls` lack the `acknowledged_by` that allows no lock.
    pub(super) fn without_acknowledgement(urls: Vec<String>) -> Self {
        Self { adds_risk: true, ..Self::urls(urls) }
    }

    pub(super) fn wait() -> Self {
        let commands = vec!["until redismutex pause --prove; do sleep 1; done".into()];
        Self::new(Change::Wait, commands)
    }

    /// A note on the part that the user has to add, because the commands never show a secret.
    pub(super) fn caveat(&self) -> Option<&'static str> {
        match self.change {
            _ if self.commands.is_empty() => None,
            Change::Urls(_) => Some("Add your login and TLS parameters to that URL."),
            Change::Wait => Some("Add any --url and login that you gave to doctor."),
            Change::Settings { .. } | Change::SentinelReset { .. } | Change::Acl => {
                Some("If needed, give each redis-cli --user NAME --askpass or --cacert FILE.")
            }
        }
    }

    /// `None` if the change would be rejected.
    fn apply(&self, survey: &mut Survey) -> Option<()> {
        match &self.change {
            Change::Settings { at, settings } => {
                let facts = survey.nodes[*at].facts.as_mut().ok()?;
                for &(name, value) in settings {
                    match &mut facts.sentinel {
                        Some(view) => view.service.as_mut()?.insert(name.into(), value.into()),
                        None => facts.config.insert(name, value.into()),
                    };
                }
            }
            Change::SentinelReset { at, replicas } => {
                let view = survey.nodes[*at].facts.as_mut().ok()?.sentinel.as_mut()?;
                view.service.as_mut()?.insert("num-slaves".into(), replicas.to_string());
                view.peers.get_or_insert_default().retain(|peer| !is_down(peer));
            }
            Change::Urls(urls) => {
                for (old, url) in survey.urls.iter_mut().zip(urls) {
                    // The servers stay the same, even if the scheme does not.
                    old.deployment = UrlSummary::parse(url).ok()?.deployment;
                }
                for node in &mut survey.nodes {
                    node.settings = survey.urls[node.voter].deployment;
                    // The survey has waited only for the replicas that the former URL needs.
                    if let Ok(facts) = &mut node.facts {
                        let connected = facts.connected_replicas().len().try_into().ok();
                        if let Some(primary) = &mut facts.primary {
                            primary.current_replicas = primary.current_replicas.and(connected);
                        }
                    }
                }
            }
            Change::Acl | Change::Wait => {}
        }
        Some(())
    }
}

/// The findings of `checks`, without the advice that fails its trial.
pub(super) fn tried(survey: &Survey, checks: impl Fn(&Survey) -> Vec<Finding>) -> Vec<Finding> {
    let before = checks(survey);
    let passes = |finding: &Finding| {
        if finding.cures.iter().all(|it| matches!(it.change, Change::Acl | Change::Wait)) {
            return true;
        }
        let mut copy = survey.clone();
        finding.cures.iter().all(|cure| cure.apply(&mut copy).is_some())
            && is_improvement(finding, &before, &checks(&copy))
    };
    let judged = |finding: &Finding| match passes(finding) {
        true => finding.clone(),
        false => Finding { cures: Vec::new(), ..finding.clone() }
            .with_hint("mend the other warnings first, and run doctor again"),
    };
    before.iter().map(judged).collect()
}

/// Whether `finding` has gone, and has left behind nothing worse, and no new risk of two holders
/// that its cure does not state.
fn is_improvement(finding: &Finding, before: &[Finding], after: &[Finding]) -> bool {
    let subject = |it: &Finding| (it.check, it.requirement, it.kind.map(Kind::name));
    let shares_server = |it: &Finding| {
        finding.servers.is_empty() || it.servers.iter().any(|it| finding.servers.contains(it))
    };
    let remains = |it: &Finding| subject(it) == subject(finding) && shares_server(it);
    let is_new = |it: &Finding| before.iter().all(|old| subject(old) != subject(it));
    let adds_risk = finding.cures.iter().any(|it| it.adds_risk);
    let is_worse = |it: &Finding| match it.kind {
        Some(Kind::TwoHolders) => !adds_risk,
        Some(Kind::Blocks(_)) => true,
        kind => kind > finding.kind,
    };
    !after.iter().any(|it| remains(it) || is_new(it) && is_worse(it))
}

/// How to change `settings`, each a name and a value. A managed server refuses CONFIG.
pub(super) fn advice(host: Host<'_>, settings: &[(&str, &str)]) -> String {
    let joined = |before: &str, between: &str| {
        let each = settings.iter().map(|(name, value)| format!("{before}{name}{between}{value}"));
        each.collect::<Vec<_>>().join(", and ")
    };
    let is_shown =
        |(name, _): &(&str, &str)| host.facts().is_some_and(|it| it.config.contains_key(name));
    match host.service().and_then(|it| it.get("name")) {
        Some(service) => joined(&format!("SENTINEL SET {service} "), " "),
        None if settings.iter().all(is_shown) => {
            format!("{}, and keep that in the server's configuration", joined("CONFIG SET ", " "))
        }
        None => format!(
            "set {} in your provider's settings, or in the server's configuration file",
            joined("", " to ")
        ),
    }
}

/// The shell's line that sends `words` to `host`. `None` if its address is unknown.
fn redis_cli(host: Host<'_>, words: &[&str]) -> Option<String> {
    let place = host.place();
    let mut line = vec!["redis-cli"];
    match place.rsplit_once(':') {
        _ if place.starts_with('/') => line.extend(["-s", &place]),
        Some((name, port)) if !place.contains('/') => {
            line.extend(["-h", name.trim_matches(['[', ']']), "-p", port]);
        }
        _ => return None,
    }
    line.extend(host.url().is_encrypted.then_some("--tls"));
    Some(line.iter().chain(words).map(|word| quoted(word)).collect::<Vec<_>>().join(" "))
}

/// Quotes for the shell, because a server chooses some of the words.
fn quoted(word: &str) -> String {
    match word.chars().all(|it| it.is_ascii_alphanumeric() || "+-./:@_".contains(it)) {
        true => word.into(),
        false => format!("'{}'", escaped(word).replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cure_must_remove_its_finding_and_add_no_risk() {
        let cured = Finding::warning(Kind::LosesLocks, "persistence", "");
        let old_risk = Finding::warning(Kind::TwoHolders, "settings", "");
        let before = [cured.clone(), old_risk.clone()];
        let new = |kind| Finding::warning(kind, "another", "");
        assert!(is_improvement(&cured, &before, &[old_risk.clone(), new(Kind::Slows)]));
        assert!(!is_improvement(&cured, &before, &before));
        assert!(!is_improvement(&cured, &before, &[new(Kind::TwoHolders)]));
        assert!(!is_improvement(&old_risk, &before, &[new(Kind::TwoHolders)]));
    }

    #[test]
    fn shell_expands_no_word_of_a_command() {
        assert_eq!(["+scan", "~a:*", "$(x)'"].map(quoted), ["+scan", "'~a:*'", r"'$(x)'\'''"]);
    }
}
