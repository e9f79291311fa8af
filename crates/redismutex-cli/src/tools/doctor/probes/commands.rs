//! Tries the commands that the lock's scripts use. Some servers allow a command to clients and
//! refuse it inside a script.

use crate::tools::doctor::finding::{Finding, Kind};
use redismutex::Error;
use redismutex::blocking::Server;

/// Reads the replication id, by which the lock's scripts recognise a restart or a failover. It is
/// the only probe whose reply can be an empty string.
const REPLID: &str =
    "return string.match(redis.call('INFO', 'replication'), 'master_replid:%x+') or ''";

/// Each probe has a name, a request that changes nothing, and the consequence of a refusal.
const PROBES: [(&str, &[&str], Kind, &str); 4] = [
    (
        "EVALSHA",
        &["EVALSHA", "0000000000000000000000000000000000000000", "0"],
        Kind::Slows,
        "every request carries its whole script",
    ),
    (
        "TIME inside scripts",
        &["EVAL", "return redis.call('TIME')", "0"],
        Kind::TwoHolders,
        "locks have no queue, no fence and no pause after a failover, and `once` does not work",
    ),
    (
        "INFO inside scripts",
        &["EVAL", REPLID, "0"],
        Kind::TwoHolders,
        "a restart or a failover goes unnoticed, so a lock that the server lost may be granted \
         twice; acknowledged_by only counts replicas",
    ),
    (
        "PUBSUB inside scripts",
        &["EVAL", "return redis.call('PUBSUB', 'NUMSUB', 'redismutex:doctor')", "0"],
        Kind::Slows,
        "dead waiters are found by PUBLISH instead, and after a loss of data the others \
         learn later that they have to queue again",
    ),
];

/// Returns a warning for each refused command, or a single "ok" if all of them work.
pub(super) fn examine(server: &Server) -> Vec<Finding> {
    if let Err(error) = server.command(&["EVAL", "return 1", "0"]) {
        let text = format!("could not be tried, because EVAL fails: {}", reason(&error));
        return vec![Finding::new(Kind::Unchecked, text)];
    }
    let mut findings = Vec::new();
    for (name, request, kind, consequence) in PROBES {
        let (kind, text) = match server.command(request) {
            Ok(reply) if reply.bytes().is_some_and(<[u8]>::is_empty) => {
                (kind, format!("{name} does not work: {consequence} (it names no master_replid)"))
            }
            Ok(_) => continue,
            Err(Error::Denied { cause, .. }) if cause.fault().lacks_script() => continue,
            Err(error @ Error::Denied { .. }) => {
                (kind, format!("{name} does not work: {consequence} ({})", reason(&error)))
            }
            Err(error) => (Kind::Unchecked, format!("{name} could not be tried: {error}")),
        };
        findings.push(Finding::new(kind, text));
    }
    if findings.is_empty() {
        findings.push(Finding::ok("EVALSHA works, and TIME, INFO and PUBSUB in scripts"));
    }
    findings
}

/// The error's text without the script's digest and without the library's advice on ACL rules.
pub(crate) fn reason(error: &Error) -> String {
    let text = crate::exit::without_hint(error);
    // The server ends with these words and the digest. "ACL failure in script: " may come earlier.
    text.rsplit_once(" script: ").map_or(&*text, |(reason, _)| reason).to_owned()
}
