//! Classifies a server's error by its code. The text counts only where the code is unknown or
//! `ERR`, which covers both a refused command and an outage behind a proxy.

use super::{FaultKind, PAUSE_CODE};
use std::ops::Range;

/// The codes with which a server refuses a request for now.
pub(super) const REFUSING_CODES: [&str; 13] = [
    "OOM",
    "MISCONF",
    "NOREPLICAS",
    "READONLY",
    "BUSY",
    "LOADING",
    "CLUSTERDOWN",
    "TRYAGAIN",
    "MASTERDOWN",
    "MOVED",
    "ASK",
    "UNBLOCKED",
    PAUSE_CODE,
];
/// Words with which servers and proxies refuse a command, its arguments or its keys.
const REFUSALS: [&str; 17] = [
    "command",
    "script",
    "slot",
    "acl ",
    "permission",
    "denied",
    "forbidden",
    "restricted",
    "disabled",
    "not allowed",
    "not permitted",
    "not supported",
    "not implemented",
    "unsupported",
    "unknown option",
    "invalid",
    "syntax",
];
/// Words of other permanent errors, which no fallback avoids.
const MISTAKES: [&str; 7] = [
    "password",
    "auth",
    "out of range",
    "noproto",
    "err protocol error",
    "no such master",
    "wrong number",
];
/// Words that mark a failure as transient, whatever else the error says.
const TRANSIENT: [&str; 7] =
    ["timeout", "timed out", "killed", "try again", "too many", "exceeded", "max number"];
/// Inside a script, a server words these outages like refusals, and gives them no code of their
/// own. Each has its words, and the code that it has outside a script.
const OUTAGES_IN_SCRIPTS: [(&str, &str); 5] = [
    ("while the cluster is down", "CLUSTERDOWN"),
    ("slot not served", "CLUSTERDOWN"),
    ("slot being trimmed", "TRYAGAIN"),
    ("during rehashing of the slot", "TRYAGAIN"),
    ("on a stale replica", "MASTERDOWN"),
];
/// Part of a single server's error reply to `CLUSTER`.
pub(super) const NO_CLUSTER: &str = "cluster support disabled";
/// Part of the error with which a server at `maxclients` closes a new connection.
pub(super) const CLIENT_LIMIT: &str = "max number of clients";
/// The error that `clock.lua` raises if it cannot read the clock.
pub(super) const NO_TIME: &str = "may not call TIME";

/// A cause that only the text of a server's error shows, and not its code.
#[derive(Clone, Copy)]
pub(super) enum Symptom {
    NoCluster,
    ClientLimit,
    DeniedCommand,
    DeniedTime,
    CompileError,
    Refusal,
    NonLocalKey,
    Evalsha,
    Eval,
}

/// A set of [`Symptom`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Symptoms(u16);

impl Symptoms {
    /// `error` must be the server's own text: a hint or a host name may contain the same words.
    pub(super) fn of(error: &str) -> Self {
        let checks = [
            (Symptom::NoCluster, error.contains(NO_CLUSTER)),
            (Symptom::ClientLimit, error.contains(CLIENT_LIMIT)),
            (Symptom::DeniedCommand, error.contains("to run the")),
            (Symptom::DeniedTime, error.contains(NO_TIME)),
            (Symptom::CompileError, error.contains("compiling")),
            (Symptom::Refusal, mentions(error, &REFUSALS)),
            (Symptom::NonLocalKey, mentions(error, &["non local key"])),
            (Symptom::Evalsha, mentions(error, &["evalsha"])),
            (Symptom::Eval, error.contains("'eval'")),
        ];
        Self(checks.into_iter().map(|(symptom, is_met)| u16::from(is_met) << symptom as u8).sum())
    }

    pub(super) fn has(self, symptom: Symptom) -> bool {
        self.0 & (1 << symptom as u8) != 0
    }
}

/// An error reply without its wrappers. Its text is not yet escaped or cut.
pub(super) struct ServerError<'a> {
    pub(super) kind: FaultKind,
    /// The first word.
    pub(super) code: &'a str,
    /// The words after the code.
    pub(super) detail: &'a str,
}

impl<'a> ServerError<'a> {
    pub(super) fn parse(error: &'a str) -> Self {
        // Kvrocks wraps WRONGTYPE in "Invalid argument". That would count as a refused script, and
        // the fallback to SET NX would overwrite the key, so the error is unwrapped.
        let wrapped = error.trim_start_matches("ERR ").strip_prefix("Invalid argument: ");
        let error = wrapped.filter(|inner| inner.starts_with("WRONGTYPE ")).unwrap_or(error);
        // Cut off the arguments that a server echoes for an unknown command: one is an owner token.
        let error = error.split(", with args beginning with").next().unwrap_or_default();
        let (code, detail) = error_inside_script(error)
            .unwrap_or_else(|| error.split_once(' ').unwrap_or((error, "")));
        let (code, detail) = outage_inside_script(code, error).unwrap_or((code, detail));
        let kind = match code {
            "NOSCRIPT" => FaultKind::NoScript,
            "WRONGTYPE" => FaultKind::WrongType,
            "NOPERM" | "NOAUTH" | "WRONGPASS" | "DENIED" => FaultKind::Denied,
            _ if REFUSING_CODES.contains(&code) => FaultKind::Refusing,
            // twemproxy's text for EINVAL, after its server has sent a broken reply.
            "ERR" if detail == "Invalid argument" => FaultKind::Unknown,
            _ if mentions(error, &TRANSIENT) => FaultKind::Unknown,
            _ if mentions(error, &REFUSALS) || mentions(error, &MISTAKES) => FaultKind::Nonsense,
            _ => FaultKind::Unknown,
        };
        Self { kind, code, detail }
    }
}

/// Where an error names a slot or a key, and an address.
#[derive(Default)]
pub(super) struct Named {
    pub(super) subject: Range<usize>,
    pub(super) address: Range<usize>,
}

/// The slot and address of MOVED or ASK, or the key of NOPERM. `error` begins with its `code` and a
/// space.
pub(super) fn named_in(code: &str, error: &str) -> Option<Named> {
    const BEFORE_KEY: &str = "permissions to access the '";
    let word_at = |start| Some(start..start + error.get(start..)?.split(' ').next()?.len());
    match code {
        "MOVED" | "ASK" => {
            let slot = word_at(code.len() + 1)?;
            Some(Named { address: word_at(slot.end + 1)?, subject: slot })
        }
        "NOPERM" => {
            let start = error.find(BEFORE_KEY)? + BEFORE_KEY.len();
            let key = start..start + error[start..].find("' key")?;
            Some(Named { subject: key, ..Named::default() })
        }
        _ => None,
    }
}

/// The code and detail of an error that a command raised inside a script. Before version 7, Redis
/// puts the location first, as in `@user_script: 24: -OOM command not allowed`, and sometimes `ERR
/// Error running script` before that.
fn error_inside_script(error: &str) -> Option<(&str, &str)> {
    if !error.starts_with("@user_script:") && !error.starts_with("ERR Error running script") {
        return None;
    }
    let (_, inner) = error.rsplit_once("@user_script: ")?;
    let (line, error) = inner.split_once(": -")?;
    line.parse::<u32>().ok()?;
    error.split_once(' ')
}

/// The code and detail of an `error` that is one of the [`OUTAGES_IN_SCRIPTS`]. `first_word` is
/// `ERR`, or no code at all. Any other code outranks the words, which may be those of a key.
fn outage_inside_script<'a>(first_word: &str, error: &'a str) -> Option<(&'a str, &'a str)> {
    if first_word != "ERR" && first_word.bytes().all(|byte| byte.is_ascii_uppercase()) {
        return None;
    }
    let (_, code) = OUTAGES_IN_SCRIPTS.iter().find(|(words, _)| error.contains(words))?;
    Some((code, error.trim_start_matches("ERR ")))
}

/// Whether `text`, in lower case, contains one of the `words`.
fn mentions(text: &str, words: &[&str]) -> bool {
    let text = text.to_ascii_lowercase();
    words.iter().any(|word| text.contains(word))
}
