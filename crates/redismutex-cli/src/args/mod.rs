//! The subcommands, their options and their help texts.

mod cli;
mod doctor;
pub(crate) mod examples;
mod hold;
mod once;
mod pause;
mod run;
mod server;
mod share;
mod summaries;

pub(crate) use cli::{Cli, command_line};
pub(crate) use doctor::DoctorArgs;
pub(crate) use hold::HoldArgs;
pub(crate) use once::OnceArgs;
pub(crate) use pause::PauseArgs;
pub(crate) use run::{BusyArgs, OnLost, RunArgs};
pub(crate) use server::ServerArgs;
pub(crate) use share::ShareArgs;

use crate::{exit, text};
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{ArgGroup, Args, Subcommand};
use redismutex::unstable::UrlSummary;
use redismutex_core::{SHORTEST_EXPIRY, parse_duration};
use std::ffi::OsString;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand)]
pub(crate) enum Command {
    Run(Box<RunArgs>),
    /// Run a command on one host at a time, and take over when that host fails.
    ///
    /// Start it on every host. One host runs the command, the others wait in line. If the lock is
    /// lost or the server is unreachable, the command is terminated and the host waits in line
    /// again. `lead` exits when the command exits by itself.
    ///
    /// Keep the service in the foreground: a daemon that forks keeps running without the lock, and
    /// `lead` can only warn of that. There is a systemd unit for it in
    /// docs/integrations/systemd-and-containers.md.
    ///
    /// When `lead` gets the lock after it has logged a wait, a loss or an outage, it logs a line
    /// such as `acquired lock "leader-scheduler" after 2h`. So a standby's log shows when it took
    /// over.
    ///
    /// `lead` and `once --repeat` wait for the server indefinitely, so they reject
    /// --wait-for-server. They exit with 127 if their command is missing at an attempt, so replace
    /// that file by a rename. They stay at their server until its connection closes, so stop the
    /// old server when you move its name, or a host that starts later runs the job too.
    #[command(
        mut_arg("on_unavailable", |option| option.hide(true)),
        mut_arg("wait_for_server", |option| option.hide(true)),
        override_usage = "redismutex lead [OPTIONS] KEY [--] CMD [ARGS]...\n       redismutex lead [OPTIONS] KEY -c STR"
    )]
    Lead(Box<RunArgs>),
    Once(Box<OnceArgs>),
    Hold(Box<HoldArgs>),
    Ls(LsArgs),
    Inspect(InspectArgs),
    Wait(WaitArgs),
    Release(ReleaseArgs),
    Pause(PauseArgs),
    Doctor(DoctorArgs),
    #[cfg(feature = "top")]
    Top(TopArgs),
    Exporter(ExporterArgs),
    Local(LocalArgs),
    Completions(CompletionsArgs),
    Man(ManArgs),
    #[command(name = "__keys", hide = true)]
    Keys(KeysArgs),
    #[cfg(feature = "pictures")]
    #[command(name = "__pictures", hide = true)]
    Pictures(PicturesArgs),
}

impl Command {
    /// Warns of a key or pattern that begins or ends with an invisible character, such as the CR
    /// from a `.env` file with CRLF. Such a key names a different lock than it appears to.
    pub(crate) fn key_warning(&self) -> Option<String> {
        let key = match self {
            Self::Run(args) | Self::Lead(args) => return args.keys().find_map(warning_of),
            Self::Once(args) => &args.run.key,
            Self::Hold(args) => &args.key,
            Self::Inspect(args) => &args.key,
            Self::Wait(args) => &args.key,
            Self::Release(args) => &args.key,
            Self::Ls(args) => args.pattern.as_ref()?,
            Self::Doctor(args) => args.pattern.as_ref()?,
            Self::Exporter(args) => args.pattern.as_ref()?,
            #[cfg(feature = "top")]
            Self::Top(args) => args.pattern.as_ref()?,
            _ => return None,
        };
        warning_of(key)
    }

    /// The server options of a command that a user runs against a server.
    pub(crate) fn server(&self) -> Option<&ServerArgs> {
        Some(match self {
            Self::Hold(args) => &args.server,
            Self::Inspect(args) => &args.server,
            Self::Wait(args) => &args.server,
            Self::Release(args) => &args.server,
            Self::Pause(args) => &args.server,
            Self::Ls(args) => &args.server,
            Self::Doctor(args) => &args.server,
            Self::Exporter(args) => &args.server,
            #[cfg(feature = "top")]
            Self::Top(args) => &args.server,
            _ => &self.job()?.server,
        })
    }

    /// Whether `--json` was given to a command that then writes only JSON to standard error.
    pub(crate) fn has_json_errors(&self) -> bool {
        self.job().is_some_and(|job| job.json)
    }

    /// Whether `--quiet` was given.
    pub(crate) fn is_quiet(&self) -> bool {
        match self {
            Self::Hold(args) => args.quiet,
            Self::Wait(args) => args.quiet,
            _ => self.job().is_some_and(|job| job.quiet),
        }
    }

    /// Whether `--verbose` was given to a command that takes a lock.
    pub(crate) fn is_verbose(&self) -> bool {
        match self {
            Self::Hold(args) => args.verbose,
            _ => self.job().is_some_and(|job| job.verbose),
        }
    }

    /// The options of `run`, `lead` or `once`.
    pub(crate) fn job(&self) -> Option<&RunArgs> {
        match self {
            Self::Run(args) | Self::Lead(args) => Some(args),
            Self::Once(args) => Some(&args.run),
            _ => None,
        }
    }
}

/// List the locks: holder, time held, time until expiry, number of waiters.
///
/// It lists the last runs of `once` too, and changes nothing. docs/operations/incidents.md
/// explains the output. Keys and labels are escaped, and are cut to 120 columns or to fit the
/// terminal.
///
/// On a terminal, the markers of finished Celery tasks are counted in one line. With a pattern, in
/// a pipe or with --json, each has its row.
///
/// The exit code `died` means that a run's lock ended before the run had recorded a result. Its
/// host may have died, or the run may have succeeded while Redis was down. `still running` means
/// only that the lock has not expired.
///
/// If a server or a shard does not answer, `ls` exits with 69 after 3 to 6 seconds, but still lists
/// the locks of the other shards. With --watch it keeps running, and shows how old its data is. On
/// a quorum (Redlock), only a majority must answer. `ls` shows no waiters there, and the fencing
/// token comes from one server, so it may differ from the holder's.
#[derive(Args)]
pub(crate) struct LsArgs {
    /// List the keys that match this pattern (`*`, `?`, `[a-z]`). Every matching string key counts
    /// as a lock, so locks of other programs are included [default: the locks that redismutex's
    /// clients hold or wait for]
    pub(crate) pattern: Option<OsString>,
    /// One JSON object per line.
    #[arg(long)]
    pub(crate) json: bool,
    /// List again at this interval, in seconds.
    #[arg(long, value_name = "SECS", num_args = 0..=1, default_missing_value = "1", require_equals = true, value_parser = positive_span)]
    pub(crate) watch: Option<Duration>,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// Show one lock: its holders and its waiters, in order.
///
/// It changes nothing. If the server does not answer, it exits with 69 after 3 to 6 seconds. What
/// `ls --help` says of keys, labels and a quorum applies here too.
#[derive(Args)]
pub(crate) struct InspectArgs {
    /// The name of the lock.
    #[arg(value_parser = key_parser())]
    pub(crate) key: OsString,
    /// Print one JSON object.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// Wait until the lock is free, without taking it.
///
/// This is for a step that must follow another job but needs no lock itself, such as a service that
/// starts after a migration. It returns when no holder is left, and does not join the queue.
///
/// Once connected, it goes on waiting while the server restarts. It also waits through a failover
/// pause, because a lock that looks free in that time may still have a holder. If the timeout ends
/// in a pause and the lock shows no holder, it exits with 69. The same holds while locks are
/// stopped, because the primary is cut off from its replicas.
///
/// At a server that has just started, it waits as `run` does, and `--wait 0` as `run -n` does.
#[derive(Args)]
pub(crate) struct WaitArgs {
    /// The name of the lock.
    #[arg(value_parser = key_parser())]
    pub(crate) key: OsString,
    /// Give up after this time [default: wait for as long as it takes]
    #[arg(short, long, visible_alias = "timeout", value_name = "SECS", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// Exit with this code if the lock is still held after the timeout.
    #[arg(short = 'E', long, value_name = "N", default_value_t = exit::BUSY)]
    pub(crate) conflict_exit_code: u8,
    /// Show nothing while waiting, unless requests have failed for 30 seconds outside a failover
    /// pause. Do not warn if --local starts its server inside a systemd service.
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// Release a lock: your own from `hold`, or in an emergency that of any holder.
///
/// Without options, releases the lock on KEY that `hold` took for this shell. From another shell,
/// add --value with the owner token.
///
/// With --force, the holder keeps working until its next renewal. Prefer to terminate the process
/// that `inspect` shows, which frees the lock at the latest when it expires. On a semaphore or a
/// read lock, --force releases all holders. The command asks for confirmation. Without a terminal
/// it exits with 2, so add --yes in a script.
///
/// On a quorum, a server that has missed a release keeps its copy of the lock until that expires.
/// If no majority agrees on a holder, --force reads each server twice, one `reply_timeout` apart.
/// After you confirm, it removes the copies that appear in both reads, each by its owner token. It
/// exits with 1 if there are none. Such a copy may belong to a holder whose other servers are out
/// of reach, and that holder keeps working. The libraries' `release_by_force` does not look for
/// such copies: it returns false as soon as a majority shows the lock as free.
#[derive(Args)]
#[command(group = ArgGroup::new("whose").args(["value", "force"]))]
pub(crate) struct ReleaseArgs {
    /// The name of the lock.
    #[arg(value_parser = key_parser())]
    pub(crate) key: OsString,
    /// Release the lock even if another program holds it.
    #[arg(long)]
    pub(crate) force: bool,
    /// Release the lock with this owner token, which `hold` set as REDISMUTEX_VALUE.
    #[arg(long, value_name = "TOKEN")]
    pub(crate) value: Option<String>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// Watch the locks live. Keys: `q` quit, arrows move, `s` sort, `/` filter, `space` pause, `?`
/// help.
///
/// It shows the number of hand-offs from one holder to the next, and sees at most one hand-off of a
/// lock in each refresh. It says `scanning` until its first scan has ended, and a key press never
/// waits for a scan.
///
/// If a server does not answer, `top` keeps running, and shows how old its data is. With
/// `TERM=dumb`, it prints a list every 2 seconds. What `ls --help` says of keys, labels and a
/// quorum applies here too.
///
/// `HELD` is how long a lock has been held, or `-` if that is unknown, as for another library's
/// lock.
#[cfg(feature = "top")]
#[derive(Args)]
pub(crate) struct TopArgs {
    /// A key pattern, as for `ls`.
    pub(crate) pattern: Option<OsString>,
    /// The time between refreshes.
    #[arg(short, long, value_name = "SECS", default_value = "0.5", value_parser = positive_span)]
    pub(crate) delay: Duration,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// Serve metrics to Prometheus: locks held, waiters and waiting times, by key prefix.
///
/// docs/operations/monitoring.md describes the metrics and the alerts.
#[derive(Args)]
pub(crate) struct ExporterArgs {
    /// A key pattern, as for `ls`.
    pub(crate) pattern: Option<OsString>,
    /// The address on which to serve /metrics.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9797", value_parser = listen_address)]
    pub(crate) listen: SocketAddr,
    /// The time between scans. Changes between two scans are not counted. A value below one second
    /// also shortens the 30 seconds between trial connections in proportion.
    #[arg(short, long, value_name = "SECS", default_value = "1", value_parser = positive_span)]
    pub(crate) delay: Duration,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// Print the keys of recently granted locks, for shell completion.
#[derive(Args)]
pub(crate) struct KeysArgs {
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

/// Start, stop or find the private server of `--local`.
///
/// The server never evicts a key. REDISMUTEX_LOCAL_DIR moves its directory. Stop the server before
/// you rename that directory, or its exit deletes the socket of a later server there.
///
/// The server survives the systemd service that started it only if `systemd-run` can move it out.
/// That works for root, and for another user after `loginctl enable-linger`. A service that starts
/// before user@UID.service can exit with 69. A server that was not moved survives a logout, unless
/// logind has KillUserProcesses=yes.
///
/// A command that has to leave the server inside a service warns, except under cron. A running
/// server is never moved, so after `enable-linger`, stop it when no lock is held.
///
/// When systemd cleans /tmp, it spares the socket, unless the directory's real path has a `$` or is
/// too long for a socket. Once the socket is deleted, commands exit with 69 until you run
/// `redismutex local stop --force`.
#[derive(Args)]
pub(crate) struct LocalArgs {
    /// What to do with the server.
    #[arg(value_enum)]
    pub(crate) action: LocalAction,
    /// Stop the server without confirmation, even if locks are held.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum LocalAction {
    /// Start the server if necessary, and print its URL.
    Start,
    /// Stop the server and discard its locks. Asks first if a lock is held.
    Stop,
    /// Print the server's URL, or exit with 1 if it is not running.
    Status,
}

/// Print the completions for a shell.
#[derive(Args)]
pub(crate) struct CompletionsArgs {
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

/// Print the man page of redismutex or of one command.
#[derive(Args)]
pub(crate) struct ManArgs {
    /// The command whose page to print.
    #[arg(value_parser = no_url)]
    pub(crate) command: Option<String>,
    /// Write all pages into this directory instead.
    #[arg(long, value_name = "DIR", conflicts_with = "command")]
    pub(crate) dir: Option<PathBuf>,
}

/// Draw the pictures of the documentation.
#[cfg(feature = "pictures")]
#[derive(Args)]
pub(crate) struct PicturesArgs {
    pub(crate) dir: PathBuf,
}

/// The text of [`Command::key_warning`] for one key.
fn warning_of(key: &OsString) -> Option<String> {
    let whole = key.to_string_lossy();
    let trimmed =
        whole.trim_matches(|it: char| it.is_whitespace() || text::is_terminal_control(it));
    // A misplaced URL is no key, and the warning would show its password.
    (trimmed != whole && !text::is_server_url(trimmed)).then(|| {
        format!(
            "the key {} begins or ends with white space or a control character, so it is not \
                 the same lock as \"{}\". If it comes from a file, check its line endings",
            text::clean_key(key.as_bytes()),
            text::clean(trimmed)
        )
    })
}

fn key_parser() -> impl TypedValueParser<Value = OsString> {
    OsStringValueParser::new().try_map(|key| match key.to_string_lossy() {
        text if text.is_empty() => Err("the key must not be empty"),
        // A URL used as a key would show its password to anyone who runs `redismutex ls`.
        text if has_url_with_password(&text) => Err("this is a server's URL"),
        _ => Ok(key),
    })
}

/// Whether `text` is a server's URL with a password, or a list with one, valid or not.
fn has_url_with_password(text: &str) -> bool {
    let has_password = |word: &str| match UrlSummary::parse(word) {
        Ok(url) => url.has_password,
        Err(_) => {
            let has_parameter = word.to_lowercase().contains("password=");
            let has_login = word.split("://").skip(1).any(begins_with_password);
            text::is_server_url(word) && (has_parameter || has_login)
        }
    };
    let is_whole = UrlSummary::parse(text).is_ok_and(|url| url.has_password);
    is_whole || text.split_whitespace().any(has_password)
}

/// Whether `rest`, which follows a URL's scheme, begins with `USER:PASSWORD@`. The password may
/// have an unescaped `/`, `?` or `#`. After a host and its port, an `@` is a part of the path.
fn begins_with_password(rest: &str) -> bool {
    let Some((before_at, _)) = rest.rsplit_once('@') else { return false };
    let Some((authority, _)) = before_at.split_once(['/', '?', '#']) else {
        return before_at.contains(':');
    };
    let is_host = |text: &str| match text.rsplit_once(':') {
        Some((host, port)) => {
            text.ends_with(']') || !host.is_empty() && port.parse::<u16>().is_ok()
        }
        None => true,
    };
    match authority.rsplit_once('@') {
        Some((login, _)) => login.contains(':'),
        None => !authority.split(',').all(is_host),
    }
}

/// Refuses a misplaced URL here, because a later error would repeat its password.
fn no_url(word: &str) -> Result<String, &'static str> {
    if text::is_about_server(word) { Err("a URL does not belong here") } else { Ok(word.into()) }
}

/// Like [`no_url`], but a prefix such as `user:a@b:*` may look like a login.
fn prefix_parser() -> impl TypedValueParser<Value = OsString> {
    OsStringValueParser::new().try_map(|pattern| match pattern.as_bytes() {
        [.., b'*'] => Ok(pattern),
        _ => no_url(&pattern.to_string_lossy()).map(|_| pattern),
    })
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let found = text.to_socket_addrs().ok().and_then(|mut found| found.next());
    found.ok_or_else(|| "write it like localhost:9797, or 0.0.0.0:9797 for other hosts".to_owned())
}

fn positive_span(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).and_then(|span| {
        let long_enough = span >= SHORTEST_EXPIRY;
        long_enough.then_some(span).ok_or("at least 10ms")
    })
}
