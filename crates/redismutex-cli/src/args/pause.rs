//! The options of `redismutex pause`.

use super::{ServerArgs, positive_span};
use clap::{ArgGroup, Args};
use redismutex_core::LONGEST;
use std::time::Duration;

/// Show or end the pause that blocks new locks after a failover or a restart.
///
/// Without options, shows the pause of each primary and changes nothing. Exits with 1 if a server
/// or a cluster slot is in a failover pause, or may begin one at the next acquire. Exits with 69 or
/// 70 if it cannot read a server. docs/operations/maintenance.md says when to use the options.
///
/// It also exits with 1 while locks are stopped, because the primary behind one address is cut off
/// from its replicas. It then shows the cause, the time left and the way out. A URL with
/// `acknowledged_by` or `grant_at_once` neither shows nor ends that stop, so use the URL of your
/// clients.
///
/// If something else keeps locks from being granted, such as a full server or too few replicas,
/// standard error says "no lock can be granted" and names it. That does not change the exit code.
/// If the ACL denies this user `SET`, the command names that refusal, and exits with 70. It does
/// not know your keys, so only `doctor` checks whether the ACL allows those.
///
/// The cause is `failover`, `restart`, `flush`, `eviction`, or `acknowledged_by` for the first
/// client with that setting. It is `unknown` if the server holds no record of the reason. A pause
/// lasts until lost locks would have expired. The whole pause has the stored length, and 10 seconds
/// more where one address leads to a replica that has been promoted.
///
/// At one address and with Sentinel, each key opens as soon as it is safe. After a restart with
/// data, it waits for the longest lease of its family, which is the keys that differ only in parts
/// between colons that have a digit, and for at least 7 seconds. After a promotion it waits for 10
/// seconds more. The line `first` shows when the first keys open, and `inspect` shows the time for
/// one key. The exit code is 1 until the whole pause is over.
///
/// All keys wait for the whole pause in a cluster, on a quorum, and after a restart without data.
/// They also do if any client has `longest_lease`, `acknowledged_by` or `always_pause`.
///
/// At one address without `acknowledged_by`, a failover looks like a restart, so a note adds "or a
/// failover". With that setting, Sentinel or a cluster, a primary that has replicas and restarts
/// with its data can show the cause `failover`.
///
/// The cause is `start` while new clients wait at a server that has just started. They wait until
/// its uptime exceeds `longest_lease`, or else their own lease, and for 3 seconds if it is on their
/// host and has started empty. The command shows the wait for this URL's lease, which does not
/// depend on the stored length.
///
/// With `after_restart=always_pause` in the URL, they wait for `longest_lease` on any host, or for
/// one minute if that is not set. With Sentinel or a cluster, the first acquire turns this into an
/// ordinary pause.
///
/// Where the server refuses a command or a key that the pause needs, a client waits for that uptime
/// instead. If that would outlast the pause, the line `wait` shows it, and `doctor` says whether it
/// applies. If the pause cannot be read, the same words go to standard error. This wait does not
/// change the exit code, and `--end` does not end it.
///
/// A node of a cluster cannot tell the arrival of a slot apart from a restart or a failover. So in
/// a cluster the line adds "or a slot move", and `cause` in JSON is `restart` or `failover`.
#[derive(Args)]
#[command(group = ArgGroup::new("action").args(["prove", "end", "set_length"]))]
pub(crate) struct PauseArgs {
    /// After a planned failover, verify that it lost no writes, which ends its pause. Exits with 0
    /// if no pause or stop remains: the former primary may then be restarted. It tries for 5
    /// seconds on each primary, and waits up to 15 seconds for the Sentinels to name the new one.
    /// Behind one address, it needs `acknowledged_by`.
    #[arg(long)]
    pub(crate) prove: bool,
    /// End the pause without checking for lost writes. A holder whose lock Redis has lost may still
    /// be working, and another client can then get the same lock. It asks for confirmation, so add
    /// --yes in a script. Each database has its own pause, so it names the others that have one of
    /// redismutex's records.
    ///
    /// It also ends a stop, until a replica follows the primary again. That is safe only if no
    /// replica has been or will be promoted. It needs the key `redismutex:{0}:cut`. The stop ends
    /// in those other databases too, which needs `SELECT`. The command names any where it fails. A
    /// database without a record can still stop while the primary lists its silent replicas.
    #[arg(long)]
    pub(crate) end: bool,
    /// Store the length of future pauses; asks before raising it. Clients with a greater
    /// longest_lease raise it again.
    ///
    /// It also forgets the longest lease of each family of keys. If a pause begins in the next 70
    /// seconds, no key opens early.
    #[arg(long, value_name = "SECS", value_parser = length)]
    pub(crate) set_length: Option<Duration>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// One JSON object per primary.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

fn length(text: &str) -> Result<Duration, &'static str> {
    let length = positive_span(text)?;
    (length <= LONGEST).then_some(length).ok_or("at most ten years")
}
