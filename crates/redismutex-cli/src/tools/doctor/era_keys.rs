//! Checks that the ACL allows the keys that record the failover pause. The test lock cannot show
//! that, because it leaves them alone.

use super::permissions::{Denied, setuser};
use super::server::merged;
use super::{Finding, string_of};
use redismutex::blocking::Server;
use redismutex_core::protocol::era_of;
use redismutex_core::protocol::failover::ERA;

const CHECK: &str = "era";
/// The last part of each key's name. Without the first, there is no pause.
const RECORDS: &[&str] = &["era", "lineage"];
const CLUSTER_RECORDS: &[&str] = &["era", "lineage", "inherited"];
/// Any slot but that of [`ERA`], which the rules for a single server allow too.
const PROBED_SLOT: u16 = 0;

/// Finds nothing if the user may use all these keys.
pub(super) fn examine(servers: &[(String, Server)], has_cluster: bool) -> Vec<Finding> {
    let examine = |(name, server): &(String, Server)| {
        // A quorum may have both clusters and single servers.
        let is_in_cluster = has_cluster && !lacks_cluster_support(server);
        (name.clone(), Vec::from_iter(missing_rules(server, is_in_cluster)))
    };
    merged(servers.iter().map(examine).collect())
}

fn lacks_cluster_support(server: &Server) -> bool {
    server.command(&["CLUSTER", "SLOTS"]).is_err_and(|it| it.to_string().contains("disabled"))
}

fn missing_rules(server: &Server, is_in_cluster: bool) -> Option<Finding> {
    let records = if is_in_cluster { CLUSTER_RECORDS } else { RECORDS };
    let era = if is_in_cluster { era_of(PROBED_SLOT) } else { ERA.to_vec() };
    let era = String::from_utf8_lossy(&era);
    let prefix = era.strip_suffix("era")?;
    let denied: Vec<_> =
        records.iter().filter(|record| is_denied(server, &format!("{prefix}{record}"))).collect();
    let lacks_era = **denied.first()? == "era";
    let pattern = if is_in_cluster { "redismutex:*:" } else { prefix };
    let rules: Vec<_> = denied.iter().map(|record| format!("~{pattern}{record}")).collect();
    let user = server.command(&["ACL", "WHOAMI"]).ok().and_then(|reply| string_of(&reply));
    let remedy = setuser(user.as_deref(), &rules);
    let text = |consequence| format!("this user may not {consequence}: {remedy}");
    Some(match lacks_era {
        true => Finding::remedy(
            CHECK,
            text("record the pause, so after a restart or a failover a lock may be granted twice"),
        ),
        false => Finding::warning(
            CHECK,
            text("record the origin of a pause, so no proof can end one early"),
        ),
    })
}

/// Whether the ACL keeps this user from reading or writing `key`. Changes nothing.
fn is_denied(server: &Server, key: &str) -> bool {
    // The server notices that the time is no number only after it has checked the ACL.
    let probes: [&[&str]; 2] = [&["GET", key], &["PEXPIRE", key, "-"]];
    probes.iter().any(|probe| {
        server.command(probe).is_err_and(|error| Denied::by(&error) == Some(Denied::Key))
    })
}
