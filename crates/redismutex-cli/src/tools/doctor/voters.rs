//! Runs the server checks on a single server, on each node of a cluster, or on a quorum.

use super::failover::skips_pause;
use super::server::{examine as examine_each, name_in_cluster};
use super::{Finding, url};
use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::report::wait_status::pause_text;
use crate::server::{acknowledged_by, deployment, shard, voters};
use crate::tools::locks::pause_left;
use redismutex::Error;
use redismutex::blocking::{RedisMutex, Server};
use redismutex::unstable::pause::Primary;
use std::collections::BTreeSet;

const QUORUM: &str = "quorum";

/// The first finding, which says that the connection works.
pub(super) fn answering(args: &ServerArgs, mutex: &RedisMutex) -> Result<Finding, Failure> {
    let text = match voters(args)?.len() {
        1 => format!("{} answers", mutex.address()),
        count => format!("a majority of the {count} servers that vote answers"),
    };
    Ok(Finding::ok("server", text))
}

pub(super) fn examine(args: &ServerArgs, mutex: &RedisMutex) -> Result<Vec<Finding>, Failure> {
    let voters = voters(args)?;
    let (replicas, skips_pause) = (acknowledged_by(args)?, skips_pause(&deployment(args)?));
    if voters.len() == 1 {
        let is_one_address = !Primary::all(mutex, None)?.iter().any(Primary::fails_over);
        return Ok(examine_each(&named(mutex)?, replicas, is_one_address, skips_pause));
    }
    let (mut servers, mut findings, mut addresses) = (Vec::new(), Vec::new(), Vec::new());
    for voter in voters {
        let voter = voter.build()?;
        addresses.push(voter.address().to_owned());
        match named(&voter) {
            Ok(found) => {
                servers.extend(found);
                let fault = shard::fault(&voter).map(|text| Finding::remedy(url::CHECK, text));
                findings.extend(fault.map(|fault| fault.of(voter.address())));
                let text =
                    pause_left(&voter).map(|left| format!("has no vote, {}", pause_text(left)));
                findings
                    .extend(text.map(|text| Finding::warning(QUORUM, text).of(voter.address())));
            }
            Err(Error::Unavailable { cause, .. }) => {
                let text = format!("one server does not answer: {cause}");
                findings.push(Finding::warning(QUORUM, text));
            }
            Err(error) => {
                findings.push(Finding::warning(QUORUM, error.to_string()).of(voter.address()));
            }
        }
    }
    findings.push(quorum(&addresses));
    findings.extend(examine_each(&servers, replicas, false, skips_pause));
    Ok(findings)
}

fn named(mutex: &RedisMutex) -> Result<Vec<(String, Server)>, Error> {
    let name = |server: Server| {
        let name = name_in_cluster(&server).unwrap_or_else(|| mutex.address().to_owned());
        (name, server)
    };
    Ok(mutex.servers()?.into_iter().map(name).collect())
}

/// Reports how many servers of the quorum may fail.
fn quorum(addresses: &[String]) -> Finding {
    let hosts: BTreeSet<&str> = addresses.iter().map(|address| host(address)).collect();
    let (count, spare) = (addresses.len(), (addresses.len() - 1) / 2);
    if hosts.len() < count {
        let text = "some of the servers that vote are on one host, and fail together";
        return Finding::warning(QUORUM, text);
    }
    if count % 2 == 0 {
        let text = format!(
            "{count} servers vote, and {spare} may fail, no more than with {}; use an odd number",
            count - 1
        );
        return Finding::warning(QUORUM, text);
    }
    Finding::ok(QUORUM, format!("{count} servers vote, and {spare} may fail"))
}

/// The host in `redis://HOST:PORT/0`.
fn host(address: &str) -> &str {
    let (_, rest) = address.split_once("://").unwrap_or(("", address));
    let place = rest.split('/').next().unwrap_or_default();
    place.rsplit_once(':').map_or(place, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_wants_an_odd_number_on_as_many_hosts() {
        let of = |hosts: &[&str]| {
            quorum(&hosts.iter().map(|host| format!("redis://{host}:6379/0")).collect::<Vec<_>>())
        };
        assert_eq!(of(&["a", "b", "c"]), Finding::ok(QUORUM, "3 servers vote, and 1 may fail"));
        assert_eq!(of(&["a", "b"]).level_name(), "warning");
        assert_eq!(of(&["a", "b", "a"]).level_name(), "warning");
        assert_eq!(host("redis://[::1]:6379/0"), "[::1]");
    }
}
