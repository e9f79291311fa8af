//! Writes the cures that change a server, as commands for a shell.

use super::cure::{Change, Cure, Setting};
use super::finding::Finding;
use super::host::Host;
use crate::text::escaped;
use crate::tools::survey::Role;

/// Adds the hint and the cure that give `host` these `settings`.
pub(super) fn with_settings(finding: Finding, host: Host<'_>, settings: &[Setting]) -> Finding {
    // A managed server refuses CONFIG, sometimes as if only this user lacked the permission.
    let shows = |(name, _): &Setting| host.facts().is_some_and(|it| it.config.contains_key(name));
    let (verb, place) = match host.setting("name") {
        Some(service) => (Some(vec!["SENTINEL", "SET", service]), ""),
        None if settings.iter().all(shows) => {
            (Some(vec!["CONFIG", "SET"]), ", also in the server's configuration file")
        }
        None => (None, " in your provider's settings, or in the server's configuration file"),
    };
    let request = |&(name, value): &Setting| Some([verb.as_deref()?, &[name, value]].concat());
    let requests: Vec<_> = settings.iter().filter_map(request).collect();
    let statements: Vec<_> = requests.iter().map(|words| words.join(" ")).collect();
    let cure = Cure {
        change: Change::Settings { at: host.at, settings: settings.to_vec() },
        commands: requests.iter().filter_map(|words| redis_cli(host, words)).collect(),
        statement: verb.is_some().then(|| statements.join(", and ")),
    };
    let values: Vec<_> =
        settings.iter().map(|(name, value)| format!("{name} to {value}")).collect();
    finding.with_hint(format!("set {}{place}", values.join(", and "))).with_cures([cure])
}

/// Gives `rules` to `user`. Without a `host`, the cure has only its statement.
pub(super) fn acl(host: Option<Host<'_>>, user: &str, rules: &[impl AsRef<str>]) -> Cure {
    let mut words = vec!["ACL", "SETUSER", user];
    words.extend(rules.iter().map(AsRef::as_ref));
    let commands = Vec::from_iter(host.and_then(|host| redis_cli(host, &words)));
    Cure { change: Change::Acl, commands, statement: Some(words.join(" ")) }
}

/// Adds the advice to bring back the `missing` servers, or to make the Sentinels forget them.
pub(super) fn with_reset(finding: Finding, primary: Host<'_>, missing: &str) -> Finding {
    let replicas = primary.connected().unwrap_or(0);
    let reset = |host: Host<'_>| {
        let commands = vec![redis_cli(host, &["SENTINEL", "RESET", host.setting("name")?])?];
        let change = Change::SentinelReset { at: host.at, replicas };
        Some(Cure { change, commands, statement: None })
    };
    let hint = format!(
        "bring back {missing}, or if it is gone for good, reset each Sentinel, 30 seconds apart"
    );
    finding.with_hint(hint).with_cures(primary.peers(Role::Sentinel).filter_map(reset))
}

pub(super) fn wait() -> Cure {
    let commands = vec!["until redismutex pause --prove; do sleep 1; done".into()];
    Cure { change: Change::Wait, commands, statement: None }
}

/// The shell's line that sends `words` to `host`. `None` if its address is unknown, or if a word
/// cannot be shown as it is.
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
    let line: Option<Vec<_>> = line.iter().chain(words).map(|word| quoted(word)).collect();
    Some(line?.join(" "))
}

/// Quotes for the shell, because a server chooses some of the words. `None` for a word that a
/// terminal would have to escape, because the command would then name something else.
pub(super) fn quoted(word: &str) -> Option<String> {
    if word.chars().all(|it| it.is_ascii_alphanumeric() || "+-./:@_".contains(it)) {
        return Some(word.into());
    }
    (escaped(word) == word).then(|| format!("'{}'", word.replace('\'', r"'\''")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_expands_no_word_of_a_command() {
        let words = ["+scan", "~a:*", "$(x)'"].map(|word| quoted(word).unwrap());
        assert_eq!(words, ["+scan", "'~a:*'", r"'$(x)'\'''"]);
        assert_eq!(quoted("app\u{202e}"), None);
    }
}
