//! The options of `redismutex run`.

use super::{ServerArgs, key_parser, positive_span};
use crate::exit;
use clap::{Args, ValueEnum};
use redismutex_core::{LONGEST, SHORTEST_DELAY, parse_duration};
use std::ffi::OsString;
use std::time::Duration;

/// Acquire a lock, run a command, release the lock.
///
/// The command has our standard input, output and terminal; signals are passed on to it. It finds
/// REDISMUTEX_KEY, REDISMUTEX_VALUE (the owner token), REDISMUTEX_FENCE (the fencing token: hand it
/// to the store you write to) and REDISMUTEX_EXPIRES_AT (unix time; later, once renewed) in its
/// environment.
///
/// The lock is held until the command ends. What it leaves in the background runs on without the
/// lock.
#[derive(Args)]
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
    /// Run this by /bin/sh instead.
    #[arg(short = 'c', long = "command", value_name = "STR", conflicts_with = "command")]
    pub(crate) shell_command: Option<OsString>,

    #[command(flatten)]
    pub(crate) busy: BusyArgs,
    /// Exit with 0 and say nothing if the lock is busy.
    #[arg(long, conflicts_with = "conflict_exit_code")]
    pub(crate) quiet_busy: bool,

    /// How long a grant lasts unless renewed: if this machine dies, the lock is free after this
    /// time. An outage of the server that is longer loses the lock. Unless set, it is never longer
    /// than `longest_lease` in the URL.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = positive_span)]
    pub(crate) expiry: Duration,
    /// Keep the lock for at least this time, also after a fast command, so that hosts whose clocks
    /// differ do not each run the same job. Where servers can fail over: `longest_lease` at most.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) min_hold: Option<Duration>,
    /// Treat the lock as lost after this time, even if it could be renewed.
    #[arg(long, value_name = "TIME", value_parser = positive_span)]
    pub(crate) max_hold: Option<Duration>,
    /// What to do to the command when the lock is lost.
    #[arg(long, value_enum, default_value_t = OnLost::Term)]
    pub(crate) on_lost: OnLost,
    /// Follow the TERM by a KILL after this time. What the command leaves behind when a signal has
    /// ended it is killed after this time, too.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    pub(crate) kill_after: Duration,

    /// Have /bin/sh run this when the command begins. Nothing waits for it.
    #[arg(long, value_name = "STR", help_heading = "Hooks")]
    pub(crate) on_start: Option<OsString>,
    /// Have /bin/sh run this when the command has ended with 0 and the lock is given back.
    #[arg(long, value_name = "STR", help_heading = "Hooks")]
    pub(crate) on_success: Option<OsString>,
    /// The same where it has ended otherwise, cannot be started, or the lock was lost.
    /// REDISMUTEX_EXIT_CODE tells how.
    #[arg(long, value_name = "STR", help_heading = "Hooks")]
    pub(crate) on_failure: Option<OsString>,

    /// Give the hook for the end what the command has printed, as standard input: the last 10 kB.
    /// The command prints into a pipe then, not on the terminal.
    #[arg(long, help_heading = "Hooks")]
    pub(crate) hook_output: bool,

    /// Print nothing about waiting, a busy lock or a run that another host had.
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Also say when the lock was acquired, after how long, how the command ended, and when the
    /// lock was released.
    #[arg(short, long, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// Say what happens as JSON objects, one per line, on standard error.
    #[arg(long)]
    pub(crate) json: bool,
    /// Write what happens as JSON objects, one per line, to this file descriptor.
    #[arg(long, value_name = "FD")]
    pub(crate) status_fd: Option<u32>,
    /// What others see as the holder, instead of host, process and the command's name.
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,

    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnLost {
    /// TERM up to a second before the server can grant the lock to another; KILL after
    /// --kill-after. A command that needs longer to end may overlap with the next holder.
    Term,
    /// KILL at once.
    Kill,
    /// Print a warning and let it run; the exit code is its own.
    Warn,
}

#[derive(Args, Clone)]
pub(crate) struct BusyArgs {
    /// Do not wait: give up at once if the lock is busy.
    #[arg(short, long, visible_alias = "nb", conflicts_with = "wait")]
    pub(crate) nonblock: bool,
    /// Give up after this time [default: wait for as long as it takes]
    #[arg(short, long, visible_alias = "timeout", value_name = "SECS", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// Exit with this code if the lock is busy.
    #[arg(short = 'E', long, value_name = "N", default_value_t = exit::BUSY)]
    pub(crate) conflict_exit_code: u8,
}

impl BusyArgs {
    /// How long to wait for the lock.
    pub(crate) fn timeout(&self) -> Duration {
        // Five years stand in for "no limit".
        let wait = if self.nonblock { Duration::ZERO } else { self.wait.unwrap_or(LONGEST / 2) };
        // A wait below the shortest poll interval counts as no wait.
        if wait < SHORTEST_DELAY { Duration::ZERO } else { wait }
    }
}
