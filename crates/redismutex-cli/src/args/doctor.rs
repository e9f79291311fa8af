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
/// It reads every server's settings, and tries the user's permissions on a test lock. It leaves
/// nothing behind, and begins no failover pause. Each row of its report says `ok`, `warning` or
/// `remedy`, and it exits with 1 if anything needs a remedy. If the user is not allowed to run a
/// check, that check gives a warning.
///
/// On a terminal, it prints the verdict, the problems with the commands that mend them, the number
/// of checks that could not be made, and the verdict again. A pipe and `--json` get every row.
/// Advice that changes a setting or the URL is printed only if, applied to the facts that `doctor`
/// has read, it removes its warning and adds no risk of two holders. There is one exception, which
/// states its risk: where the server has no `WAIT`, or `INFO` names no role, it offers a URL
/// without `acknowledged_by`.
///
/// It asks all primaries, replicas and Sentinels in parallel. A replica's wrong setting or missing
/// ACL rule is a warning. A replica that cannot be reached and a setting that cannot be read count
/// as unchecked. A row that names a missing protection says "two holders". The requirements and
/// their rows are in docs/operations/production.md.
///
/// The test lock needs a name that the user may write, which `doctor` takes from the user's ACL. If
/// the ACL is unreadable, give the pattern of your keys. Apply all rules of the row `acl` together.
///
/// In a cluster it takes a test lock at each shard, and a shard that refuses it needs a remedy. If
/// the URL reaches only one of several shards, `doctor` stops there with exit code 1.
///
/// On a quorum (Redlock) it takes a test lock at each server, and warns of each that cannot count
/// toward a majority. If only a minority refuses the lock, the exit code stays 0. A cluster counts
/// only if all its shards accept the lock. `doctor` cannot tell whether a server has restarted
/// without its data, so it warns of one that lacks redismutex's key for the pause while another has
/// it.
///
/// During a failover pause, `doctor` cannot take its test lock. It reports the check `pause`
/// instead, which is named `settling` in JSON. It does the same if the next acquire will begin the
/// pause, except for the first lock with `acknowledged_by`. A quorum pauses when its unpaused
/// servers are too few for a majority. At a server that has just started, it shows the wait in that
/// row, and takes its test lock all the same.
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
