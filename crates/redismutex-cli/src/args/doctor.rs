//! The options of `redismutex doctor`.

use super::{ServerArgs, prefix_parser};
use clap::Args;
use std::ffi::OsString;

/// Check whether locks work here: permissions, Pub/Sub and server settings.
///
/// `doctor` finds what would break your locks before it happens, such as a server that evicts keys
/// or a user that lacks a permission. Run it with your clients' URL before the first deployment,
/// and after you change the servers.
///
/// It reads the settings of all primaries, replicas and Sentinels, and tries the user's permissions
/// on a test lock. It leaves nothing behind, and begins no failover pause. If the ACL denies
/// `CONFIG`, it counts most settings as unchecked. Six more requirements are invisible to any
/// client, so check those yourself with the checklist in docs/operations/production.md.
///
/// A row says `remedy` if new locks are refused now, as in a pause, or if a missing protection can
/// give a lock two holders. The exit code is then 1. A row says `warning` if a crash can end a
/// lock, if locks are slower or lack a feature, or if a check could not be made. The other rows say
/// `ok`. Behind one address with replicas, one of them names the second holder that the defaults
/// leave, and the price of `acknowledged_by`.
///
/// On a terminal, it prints the verdict, and the problems with the commands that mend them. A pipe
/// and `--json` get every row, the worst first. Advice that changes a setting or the URL is printed
/// only if, applied to the facts that `doctor` has read, it cures its row, stops no locks and adds
/// no risk of two holders. There is one exception, which states its risk: where the server has no
/// `WAIT`, or `INFO` names no role, it offers a URL without `acknowledged_by`. A new
/// `acknowledged_by` can begin one pause. A quorum is not offered one while a server of it is a
/// replica, or is out of order and would be needed during that pause.
///
/// The test lock needs a name that the user may write, which `doctor` takes from the user's ACL. If
/// the ACL is unreadable, give the pattern of your keys. Apply all rules of the row `acl` together.
///
/// At one address, it opens 12 more connections, four at a time, to see whether a balancer spreads
/// them over independent servers. It misses a balancer that keeps each host with one server, and a
/// server that gets few connections.
///
/// In a cluster it takes a test lock at each shard. If the URL reaches only one of several shards,
/// `doctor` stops there with exit code 1.
///
/// On a quorum (Redlock) it takes a test lock at each server, and warns of each that cannot count
/// toward a majority. A cluster counts only if all its shards accept the lock. `doctor` cannot tell
/// whether a server has restarted without its data, so it warns of one that lacks redismutex's key
/// for the pause while another has it.
///
/// During a failover pause, `doctor` takes no test lock. It reports the check `pause`, which is
/// named `settling` in JSON. It does the same if the next acquire will begin the pause. At a server
/// that has just started, and before the first lock with `acknowledged_by`, it takes its test lock
/// all the same.
///
/// Behind one address, no server lists a replica that is down. `doctor` then knows only that there
/// was at least one, and only until `repl-backlog-ttl` has passed.
#[derive(Args)]
pub(crate) struct DoctorArgs {
    /// The pattern of your keys, like 'app:*' [default: from this user's ACL, if readable]
    #[arg(value_parser = prefix_parser())]
    pub(crate) pattern: Option<OsString>,
    /// On a terminal, also show the checks that passed or could not be made.
    #[arg(long)]
    pub(crate) all: bool,
    /// One JSON object per line.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}
