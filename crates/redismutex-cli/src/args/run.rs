//! The options of `redismutex run`.

use super::{ServerArgs, ShareArgs, key_parser, positive_span};
use crate::exit;
use clap::{Args, ValueEnum};
use redismutex_core::{LONGEST, SHORTEST_DELAY, parse_duration};
use std::ffi::OsString;
use std::time::Duration;

/// The time from TERM to KILL where no deadline decides it.
const DEFAULT_KILL_AFTER: Duration = Duration::from_secs(5);

/// Acquire a lock, run a command, release the lock.
///
/// The command inherits standard input, output and the terminal, and signals are forwarded to it.
/// Its environment has REDISMUTEX_KEY, REDISMUTEX_VALUE (the owner token), REDISMUTEX_FENCE (the
/// fencing token: pass it to the store you write to) and REDISMUTEX_EXPIRES_AT (the Unix time at
/// which the lock expires unless renewed). That time and REDISMUTEX_DUE_AT of `once` may be
/// fractional. REDISMUTEX_HELD has the owner tokens of all enclosing locks.
///
/// The lock is held until the command exits. Background processes that outlive the command run
/// without the lock.
///
/// TERM, HUP, INT and QUIT reach all the command's descendants by default, and the lock is released
/// when they have ended or were killed. A process of another user, such as one behind `sudo`,
/// cannot be signalled: write `sudo redismutex run` instead. Run redismutex inside a container, and
/// not around `docker run`. docs/guides/command-line.md says what a lost lock does.
///
/// Other signals, such as USR1, reach only the command. A signal that it already got as part of a
/// group, as with Ctrl-C, is not sent again. A signal also ends a wait or a hook. If it ends the
/// command or the wait, redismutex dies of it too, so Ctrl-C ends a shell loop.
///
/// After TERM, the lock is kept until another user's process has ended, but not after a loss or
/// past --max-hold. `lead` and `once --repeat` always wait for it before they start again.
///
/// If the server does not answer the release, redismutex waits for 3 seconds or a signal. Before
/// any exit it also waits for releases that are still on their way, for example to a distant server
/// of a quorum. That wait lasts up to 2 seconds more, or until a second signal. redismutex then
/// exits with the command's code, and the lock expires. `once` tries to record its result until the
/// lock expires.
#[derive(Args, Default)]
#[command(
    after_help = exit::table(),
    override_usage = "redismutex run [OPTIONS] KEY [--] CMD [ARGS]...\n       redismutex run [OPTIONS] KEY -c STR"
)]
pub(crate) struct RunArgs {
    /// The name of the lock.
    #[arg(value_parser = key_parser())]
    pub(crate) key: OsString,
    /// The command and its arguments, passed on untouched.
    #[arg(value_name = "CMD", trailing_var_arg = true, required_unless_present = "shell_command")]
    pub(crate) command: Vec<OsString>,
    /// Run this string with /bin/sh instead, whatever SHELL is.
    #[arg(short = 'c', long = "command", value_name = "STR", conflicts_with = "command")]
    pub(crate) shell_command: Option<OsString>,

    /// Also take this lock; may be repeated. The command runs only once all locks are held, and
    /// losing any one counts as a lost lock. REDISMUTEX_FENCES has the fencing tokens of KEY and of
    /// these, in this order, separated by spaces and with `-` for a missing one.
    ///
    /// All keys share one --wait and one owner token, and each has its own `acquired` event. Losing
    /// one during the wait exits with 79. Free keys take one round trip together, unless one is
    /// busy or you pass --nonblock.
    #[arg(long, value_name = "KEY", value_parser = key_parser())]
    pub(crate) also: Vec<OsString>,
    #[command(flatten)]
    pub(crate) share: ShareArgs,
    #[command(flatten)]
    pub(crate) busy: BusyArgs,
    /// Wait this long until the key's server can answer, even with --nonblock, as for a pod whose
    /// network comes up late, or a server that loads its data. With --password-file or
    /// --password-command, a refused password is retried too [default: --wait, none with
    /// --nonblock, up to 10m for `once` outside a terminal, and otherwise 5s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) wait_for_server: Option<Duration>,
    /// Exit with 0 and print nothing if the lock is busy.
    #[arg(long, conflicts_with = "conflict_exit_code")]
    pub(crate) quiet_busy: bool,
    /// flock's option, which changes nothing: the command never inherits the lock.
    #[arg(short = 'o', long, hide = true)]
    pub(crate) close: bool,

    /// How long the lock lasts unless renewed: if this machine dies, the lock is free after this
    /// time. The lock is lost if a server outage or a stall lasts longer than this or than the
    /// URL's `longest_lease`, whichever is shorter. An `expiry` in the URL replaces the default.
    /// Without one, `longest_lease` caps the default.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = positive_span)]
    pub(crate) expiry: Duration,
    /// Keep the lock for at least this time, even after a fast command, so that hosts whose clocks
    /// differ do not each run the same job. The finished holder stays listed for that time.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) min_hold: Option<Duration>,
    /// Treat the lock as lost after this time, even if it could be renewed. TERM comes before that:
    /// see --on-lost.
    #[arg(long, value_name = "TIME", value_parser = positive_span)]
    pub(crate) max_hold: Option<Duration>,
    /// What to do to the command when the lock is lost [default: term]
    #[arg(long, value_enum)]
    pub(crate) on_lost: Option<OnLost>,
    /// What to do if the server is down, full or in a failover pause.
    #[arg(long, value_enum, value_name = "ACTION", default_value_t = OnUnavailable::Fail)]
    pub(crate) on_unavailable: OnUnavailable,
    /// Send KILL this long after TERM, even if another client can acquire the lock by then. TERM
    /// comes no earlier than this time requires. If a signal ends the command, its remaining child
    /// processes are also killed after this time, or without this option after 5 seconds [default:
    /// a sixth of the lease]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) kill_after: Option<Duration>,
    /// The signal that tells the command of the deadline, if it has work of its own to kill.
    #[arg(skip)]
    pub(crate) deadline_signal: Option<i32>,
    /// Forward signals to the command alone, for a service that stops its own children. HUP, USR1
    /// and USR2 are ignored while no command runs. A lost lock still stops all descendants.
    ///
    /// HUP then does not count as a stop, so it does not end `once --repeat`. Descendants that
    /// outlive a stopped command get TERM before KILL. A signal to a whole group or cgroup still
    /// reaches them directly, which systemd's KillMode=mixed prevents.
    #[arg(long)]
    pub(crate) signal_command_only: bool,

    /// Run this with /bin/sh in the background when the command starts.
    #[arg(long, value_name = "STR", help_heading = "Hooks")]
    pub(crate) on_start: Option<OsString>,
    /// Run this with /bin/sh after the command has exited with 0 and the lock is released.
    #[arg(long, value_name = "STR", help_heading = "Hooks")]
    pub(crate) on_success: Option<OsString>,
    /// Run this with /bin/sh if the command fails or cannot be started, or the lock is lost. The
    /// exit code is in REDISMUTEX_EXIT_CODE. Like --on-success, it has one minute.
    #[arg(long, value_name = "STR", help_heading = "Hooks")]
    pub(crate) on_failure: Option<OsString>,

    /// Pass the last 10 kB of the command's output to --on-success or --on-failure as standard
    /// input. The command then writes to a pipe instead of the terminal.
    #[arg(long, help_heading = "Hooks")]
    pub(crate) hook_output: bool,

    /// Print nothing about waiting, a busy lock or a run that another host took. Requests that have
    /// failed for 30 seconds are still reported, except during --wait-for-server or a failover
    /// pause. Do not warn if the command is a client such as `docker run`, or if a private server
    /// starts inside a systemd service.
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Also report when the lock was acquired, how long that took, how the command ended, and when
    /// the lock was released.
    #[arg(short, long, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// Write events as JSON objects, one per line, to standard error.
    #[arg(long)]
    pub(crate) json: bool,
    /// Write events as JSON objects, one per line, to this file descriptor.
    #[arg(long, value_name = "FD")]
    pub(crate) status_fd: Option<u32>,
    /// The holder's name in `ls` and `inspect`, instead of host, PID and the command's name.
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,

    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

impl RunArgs {
    /// KEY and each `--also`, in the order of the command line.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &OsString> {
        std::iter::once(&self.key).chain(&self.also)
    }

    /// The time from TERM to KILL, unless the end of the lease decides it.
    pub(crate) fn kill_after(&self) -> Duration {
        self.kill_after.unwrap_or(DEFAULT_KILL_AFTER)
    }

    /// Whether the command runs without the lock if the server is unavailable.
    pub(crate) fn is_optional(&self) -> bool {
        self.on_unavailable == OnUnavailable::Run
    }

    /// A command that may start without the lock is not stopped by its loss.
    pub(crate) fn on_lost(&self) -> OnLost {
        self.on_lost.unwrap_or(if self.is_optional() { OnLost::Warn } else { OnLost::Term })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnUnavailable {
    /// Wait for the server as for the lock, and then exit with 69.
    #[default]
    Fail,
    /// After about a second, run the command without the lock, perhaps while another client holds
    /// it, and on every host at once. REDISMUTEX_FENCE and REDISMUTEX_VALUE are unset then. A loss
    /// only prints a warning. A busy lock is still busy. At a server that has just started, it
    /// takes the lock without waiting. `once` and `lead` refuse this.
    Run,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnLost {
    /// KILL up to a second before another client can acquire the lock, and TERM a sixth of the
    /// lease before that. The lease is the least of --expiry, --max-hold and the URL's
    /// `longest_lease`. If the lock was taken away, TERM at once and KILL after 5 seconds.
    #[default]
    Term,
    /// KILL at once.
    Kill,
    /// Print a warning, let the command run, and exit with its exit code.
    Warn,
}

#[derive(Args, Clone, Default)]
pub(crate) struct BusyArgs {
    /// Do not wait: give up at once if the lock is busy.
    #[arg(short, long, visible_alias = "nb", alias = "nonblocking", conflicts_with = "wait")]
    pub(crate) nonblock: bool,
    /// Give up after this time [default: wait for as long as it takes]
    #[arg(short, long, visible_alias = "timeout", value_name = "SECS", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// With --nonblock or --wait, do not count the time in which new locks are paused after a
    /// failover or a restart. Without this, a wait that ends in that pause exits with 69.
    ///
    /// The wait at a server that has just started lasts for one lease, or for 3 seconds if the
    /// server is on this host and has started empty. It counts only against --wait, and only if
    /// over 8 seconds are left at a server with data. With after_restart=always_pause it is a
    /// pause.
    #[arg(long)]
    pub(crate) wait_out_pause: bool,
    /// Exit with this code if the lock is busy.
    #[arg(short = 'E', long, value_name = "N", default_value_t = exit::BUSY)]
    pub(crate) conflict_exit_code: u8,
}

impl BusyArgs {
    pub(crate) fn timeout(&self) -> Duration {
        // Without `--wait`, the timeout is five years (`LONGEST / 2`), which means no limit.
        let wait = if self.nonblock { Duration::ZERO } else { self.wait.unwrap_or(LONGEST / 2) };
        // A wait below the shortest poll interval counts as no wait.
        if wait < SHORTEST_DELAY { Duration::ZERO } else { wait }
    }
}
