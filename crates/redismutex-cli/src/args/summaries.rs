//! The one line that `-h` shows for an option. `--help` and the man pages show its doc comment.

use clap::{Arg, Command};

/// The commands whose options have summaries. Other commands give some of the names other meanings.
const COMMANDS: [&str; 4] = ["run", "lead", "once", "hold"];

/// Each long name with its summary. An option whose whole text fits on one line has none.
const SUMMARIES: &[(&str, &str)] = &[
    // The lock
    ("also", "Also take this lock; may be repeated"),
    ("limit", "Let up to N commands run at a time"),
    ("shared", "Take a read lock"),
    ("exclusive", "Take the whole lock, which is the default"),
    ("expiry", "How long the lock lasts unless renewed"),
    ("min-hold", "Keep the lock for at least this time"),
    ("max-hold", "Treat the lock as lost after this time"),
    ("pid", "Hold until this process exits, or with 0 until released"),
    // Waiting
    ("wait", "Give up after this time [default: never]"),
    ("wait-out-pause", "Wait out a failover pause, even with -n or -w"),
    ("wait-for-server", "Wait this long for the server, even with -n"),
    ("on-unavailable", "If the server is down"),
    // Stopping the command
    ("on-lost", "On a loss [default: term]"),
    ("kill-after", "Send KILL this long after TERM"),
    ("signal-command-only", "Forward signals to the command, not its descendants"),
    // The schedule of `once`
    ("every", "The length of a period, such as 1h"),
    ("cron", "The times at which periods begin, as in a crontab"),
    ("tz", "The time zone of --cron [default: CRON_TZ, else UTC]"),
    ("max-late", "Skip a run that is this late"),
    ("retry", "Let this many more hosts try after a failure"),
    ("retry-delay", "With --repeat, the delay after a failure [default: 10s]"),
    ("inherit-exit-code", "Exit with a failed run's code [default: true]"),
    ("repeat", "Keep running, and run the command in each period"),
    ("finish-run", "With --repeat, let a running job finish after TERM"),
    // Hooks
    ("on-success", "Run this with /bin/sh after the command has succeeded"),
    ("on-failure", "Run this with /bin/sh after a failure or a lost lock"),
    ("hook-output", "Pass the end of the command's output to the final hook"),
    // Messages
    ("quiet", "Print nothing about waiting or a busy lock"),
    ("verbose", "Also report the lock's progress"),
    ("status-fd", "Write events as JSON to this file descriptor"),
    ("label", "The holder's name in ls and inspect"),
    // The server
    ("url", "The server [default: REDISMUTEX_URL, else REDIS_URL]"),
    ("local", "Use a private server on this machine"),
    ("password-command", "Run this with /bin/sh to get the password or token"),
    ("ca-file", "Trust only the certificate authorities in this PEM file"),
];

/// Gives the options of `command` their summaries, if it is one of [`COMMANDS`].
pub(super) fn apply(command: Command) -> Command {
    if COMMANDS.contains(&command.get_name()) { command.mut_args(summarize) } else { command }
}

fn summarize(option: Arg) -> Arg {
    let Some((_, summary)) = SUMMARIES.iter().find(|(name, _)| option.get_long() == Some(name))
    else {
        return option;
    };
    let full_text = option.get_long_help().or(option.get_help()).cloned().unwrap_or_default();
    option.long_help(full_text).help(*summary)
}
