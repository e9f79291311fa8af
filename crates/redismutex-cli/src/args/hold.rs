//! The options of `redismutex hold`.
//!
//! A shell evaluates this help if a script's key is `--help`. So it has no backticks, nor have the
//! options that it shares, and the parentheses of its first line are a syntax error in sh and bash.

use super::{BusyArgs, ServerArgs, ShareArgs, key_parser, positive_span};
use clap::Args;
use std::ffi::OsString;
use std::time::Duration;

/// Take a lock for several steps of a shell script (pass the output to eval).
///
/// The output sets REDISMUTEX_KEY, REDISMUTEX_VALUE, REDISMUTEX_FENCE and REDISMUTEX_EXPIRES_AT.
/// The lock is renewed in the background, and released by "redismutex release KEY" or when the
/// shell exits. If the lock cannot be renewed, the shell gets TERM, and then KILL before another
/// client can acquire it. They are a sixth of the lease apart, and 5 seconds at most. If the lock
/// was taken away, the shell gets TERM at once, and KILL after 5 seconds.
///
/// The script needs another first line if the key is a variable, redismutex may be missing or
/// killed, the shell is fish, the system has no /proc, or steps use sudo. Those lines, and the
/// precautions for a systemd unit and for PID 1 of a container, are in docs/guides/command-line.md.
///
/// If the output is read by a program that is not a shell, add --pid with that program's process
/// id. If the lock must outlive the shell, as between the steps of a CI job, set --pid to 0, and
/// end with release and its option --value.
///
/// With several locks, the variables describe the latest, and "release KEY" finds the right token
/// and server. The lock belongs to the shell that evaluates the output. If you start this command
/// through timeout or another wrapper, evaluate its output within 5 seconds. The evaluation fails
/// with 79 if the lock is gone.
///
/// When the shell exits or is killed, the lock is kept until the shell's foreground step ends. It
/// is not kept for jobs started with "&". A step with /dev/null as its input, an empty environment,
/// its own session or another user is recognized only if it has run for 250 ms and is last in its
/// pipeline. The automatic release takes a moment, so release the lock in the script if the next
/// command must find it free. Do the same if the shell is PID 1 of a container: its exit kills the
/// process that would release the lock.
///
/// If the lock is lost, an interactive shell survives and only its jobs end. A process of another
/// user cannot be stopped, and is named on the shell's standard error. With --pid, nothing is
/// written to a socket or to another user's file. Killing a background process of this command
/// counts as a loss within 2 seconds. If signal 9 hits all of them at once, the script keeps
/// running and the lock expires.
///
/// After a loss, a background process has 10 seconds to stop the script, and is then killed itself.
/// If it is frozen or starved of CPU for so long, as on a heavily overloaded host, the script can
/// keep running. A script that is PID 1 and has no trap for TERM is stopped by a trap for VTALRM,
/// which the output sets. That does not work in fish, after exec, or with -c in any shell but dash.
///
/// This command is not the parent of the script, so it has to guess which processes are the
/// script's, and that guess is never complete. Where it matters that the job stops, use "redismutex
/// run". A descendant whose parent has exited is found by the owner token in its environment, and
/// on a busy host may get TERM late. It is missed if it has cleared its environment, has
/// overwritten it to set its own title, has left the session, belongs to another user, or is hidden
/// in /proc. Such an orphan does not keep the lock either, as when timeout ends a script in a sudo
/// step.
#[derive(Args)]
pub(crate) struct HoldArgs {
    /// The name of the lock.
    #[arg(value_parser = key_parser())]
    pub(crate) key: OsString,
    #[command(flatten)]
    pub(crate) share: ShareArgs,
    #[command(flatten)]
    pub(crate) busy: BusyArgs,
    /// How long the lock lasts unless renewed. The lock is lost if a server outage or a stall lasts
    /// longer than this or than the URL's longest_lease, whichever is shorter. An expiry in the URL
    /// replaces the default. Without one, longest_lease caps the default.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = positive_span)]
    pub(crate) expiry: Duration,
    /// Treat the lock as lost after this time. The shell gets TERM before that.
    #[arg(long, value_name = "TIME", value_parser = positive_span)]
    pub(crate) max_hold: Option<Duration>,
    /// Hold the lock until this process exits [default: the shell that evaluates the output]. With
    /// 0, hold the lock until it is released.
    #[arg(long, value_name = "PID", value_parser = clap::value_parser!(i32).range(0..))]
    pub(crate) pid: Option<i32>,
    /// Print nothing about waiting or a busy lock. Do not warn if --local starts its server inside
    /// a systemd service.
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Also report when the lock was acquired, and how long that took.
    #[arg(short, long, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// The holder's name in ls and inspect, instead of host, PID and "hold".
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,

    #[command(flatten)]
    pub(crate) server: ServerArgs,
}
