//! The ACL user that `doctor` runs as, and the keys of its test lock.

use crate::identity;
use crate::tools::survey::{can_stop, text_of};
use redismutex::Value;
use redismutex::blocking::Server;
use redismutex::unstable::UrlSummary;
use redismutex_core::protocol::LockKeys;

/// The test key is the user's prefix, this mark and a random token.
const MARK: &str = "doctor:";
/// The prefix of the library's own keys, and of the test key if the user has no prefix.
const LIBRARY_PREFIX: &[u8] = b"redismutex:";
pub(super) const ASK_FOR_PATTERN: &str =
    "to see the rules for its keys, give their pattern, as in `redismutex doctor 'app:*'`";

/// The current ACL user, and the keys of a test lock that the user should be able to take.
pub(super) struct AclUser {
    pub(super) name: String,
    /// Whether the user's key prefix is unknown, so that [`LIBRARY_PREFIX`] is used instead.
    pub(super) is_guess: bool,
    pub(super) key: Vec<u8>,
    /// The test lock's `:grant` key, which stores the holder's fence and label.
    pub(super) grant: Vec<u8>,
    /// The test lock's `:last` key, which stores the last run of `once`.
    pub(super) last: Vec<u8>,
    /// The ACL rule for the user's locks, such as `~app:*`.
    pub(super) lock_rule: String,
    /// The ACL rule for the keys that the library stores beside each lock, such as `:grant`.
    pub(super) companion_rule: String,
    /// `None` if the prefix is a guess, or if `companion_rule` covers keys with a hash tag too.
    pub(super) tagged: Option<TaggedKeys>,
    /// Whether the user's clients need the key that records a primary's silent replicas.
    pub(super) needs_cut: bool,
}

/// The user's keys that have a hash tag. Their companion keys begin with the tag, not the prefix.
pub(super) struct TaggedKeys {
    pub(super) prefix: String,
    /// The `:grant` key of one such lock.
    pub(super) grant: Vec<u8>,
}

impl TaggedKeys {
    /// The rule for their companion keys. `None` unless the prefix ends in a separator: with the
    /// prefix `g`, it would match the `:grant` key of every user's locks.
    pub(super) fn rule(&self) -> Option<String> {
        let ends_in_separator = self.prefix.ends_with(|it: char| it.is_ascii_punctuation());
        ends_in_separator.then(|| key_rule(&format!("redismutex:{{*}}:{}", self.prefix)))
    }
}

impl AclUser {
    /// Without a `prefix`, takes one from the user's ACL if that is readable.
    pub(super) fn of(
        server: Option<&Server>,
        urls: &[UrlSummary],
        prefix: Option<&[u8]>,
    ) -> Result<Self, String> {
        let name = server.and_then(|it| text_of(&it.command(&["ACL", "WHOAMI"]).ok()?));
        let name = name.or_else(|| urls.first()?.user.clone()).unwrap_or_else(|| "default".into());
        let prefix = prefix.map(<[u8]>::to_vec).or_else(|| own_prefix(server?, &name));
        let is_guess = prefix.is_none();
        let prefix = prefix.unwrap_or_else(|| LIBRARY_PREFIX.to_vec());
        let random = identity::token().unwrap_or_else(|| std::process::id().to_string());
        let key = [&prefix, MARK.as_bytes(), random.as_bytes()].concat();
        let lock = LockKeys::of(&key)?;
        let grant_text = String::from_utf8_lossy(lock.grant());
        let companion_prefix = grant_text.split(MARK).next().unwrap_or_default();
        let tagged_key = [&key[..], b"{#}"].concat();
        let tagged = TaggedKeys {
            prefix: String::from_utf8_lossy(&prefix).into_owned(),
            grant: LockKeys::of(&tagged_key)?.grant().to_vec(),
        };
        let is_covered = tagged.grant.starts_with(companion_prefix.as_bytes());
        Ok(Self {
            name,
            is_guess,
            lock_rule: key_rule(&String::from_utf8_lossy(&prefix)),
            companion_rule: key_rule(companion_prefix),
            tagged: (!is_guess && !is_covered).then_some(tagged),
            grant: lock.grant().to_vec(),
            last: lock.last().to_vec(),
            key,
            needs_cut: can_stop(urls),
        })
    }
}

/// The rule for the keys that begin with `prefix`. No rule may have a space, so `?` stands for it.
fn key_rule(prefix: &str) -> String {
    format!("~{}*", prefix.replace(' ', "?"))
}

/// A key prefix that the user's ACL allows. `None` if the ACL is unreadable or has none.
fn own_prefix(server: &Server, name: &str) -> Option<Vec<u8>> {
    let Ok(Value::List(fields)) = server.command(&["ACL", "GETUSER", name]) else {
        return None;
    };
    let at = fields.iter().position(|field| text_of(field).as_deref() == Some("keys"))?;
    // The patterns are one string since Redis 7, and a list in older versions.
    let patterns = match fields.get(at + 1)? {
        Value::List(patterns) => patterns.iter().filter_map(text_of).collect::<Vec<_>>().join(" "),
        other => text_of(other)?,
    };
    let patterns = patterns.split(' ').map(|pattern| pattern.trim_start_matches('~').as_bytes());
    let prefixes: Vec<&[u8]> = patterns.filter_map(prefix_of).collect();
    if prefixes.contains(&&b""[..]) {
        return Some(LIBRARY_PREFIX.to_vec());
    }
    // The patterns for the library's own keys do not show where the user's locks are.
    prefixes.into_iter().find(|prefix| !prefix.starts_with(LIBRARY_PREFIX)).map(<[u8]>::to_vec)
}

/// The literal prefix of a pattern of the form `app:*`. `None` for any other pattern, and for
/// one that allows only reads or only writes, as `%R~app:*` does.
pub(super) fn prefix_of(pattern: &[u8]) -> Option<&[u8]> {
    let prefix = pattern.strip_suffix(b"*")?;
    let is_literal = !prefix.iter().any(|byte| b"*?[]\\%".contains(byte));
    is_literal.then_some(prefix)
}
