//! Exit codes and failures. `--help` and the man page print the same table of codes.

use nix::sys::signal::SigSet;
use redismutex::unstable::with_remedy;
use redismutex_core::protocol::Fault;
use redismutex_core::text::split_hint;
use signal_hook::low_level::{emulate_default_handler, raise};
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};
use std::sync::atomic::{AtomicI32, Ordering};

/// The signal that ended the command or the wait. [`finish`] raises it again.
static FATAL_SIGNAL: AtomicI32 = AtomicI32::new(0);

/// The lock is busy (see `--conflict-exit-code`). Other subcommands use it for a negative result.
pub(crate) const BUSY: u8 = 1;
/// A usage error. clap exits with the same code.
pub(crate) const USAGE: u8 = 2;
/// `EX_UNAVAILABLE` of sysexits.h.
pub(crate) const UNAVAILABLE: u8 = 69;
/// `EX_SOFTWARE` of sysexits.h, for errors without a specific code.
pub(crate) const OTHER: u8 = 70;
/// The lock was lost. 79 is the first code after sysexits.h, and no shell or common tool uses it.
pub(crate) const LOST: u8 = 79;
/// A shell uses this exit code too, as it does `NOT_FOUND` and `SIGNALLED`.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
pub(crate) const NOT_FOUND: u8 = 127;
/// A command that is killed by signal N exits with this code plus N.
pub(crate) const SIGNALLED: u8 = 128;

pub(crate) const TABLE: &[(&str, &str)] = &[
    ("0", "success; also if busy with --quiet-busy, or if `once` skips a run that has not failed"),
    ("1", "the lock is busy (-E changes this code); for other commands, a negative result"),
    ("2", "usage error: a bad option, variable or file, or no server given"),
    (
        "69",
        "the server cannot be reached or does not answer; or it is full, or in a failover pause",
    ),
    (
        "70",
        "another error: access is denied, the key is not a lock, or a process cannot be started",
    ),
    ("79", "the lock was lost while the command ran"),
    ("126", "the command was found but cannot be executed"),
    ("127", "the command was not found"),
    ("128+N", "the command, or the wait for the lock, was ended by signal N"),
    ("other", "the command's own exit code"),
];

pub(crate) fn table() -> String {
    let mut text = String::from("Exit codes:\n");
    for (code, meaning) in TABLE {
        let _ = writeln!(text, "  {code:<6} {meaning}");
    }
    text
}

pub(crate) fn of_status(status: ExitStatus) -> u8 {
    match (status.code(), status.signal()) {
        (None, Some(signal)) => of_signal(signal),
        (code, _) => code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX),
    }
}

/// Returns 128 + `signal`, and records the signal so that [`finish`] can raise it again.
pub(crate) fn of_signal(signal: i32) -> u8 {
    FATAL_SIGNAL.store(signal, Ordering::Relaxed);
    u8::try_from(signal).map_or(u8::MAX, |signal| SIGNALLED.saturating_add(signal))
}

/// The last call of `main`. If `code` came from [`of_signal`], the process dies of that signal.
pub(crate) fn finish(code: u8) -> ExitCode {
    let signal = FATAL_SIGNAL.load(Ordering::Relaxed);
    if signal != 0 && code == of_signal(signal) {
        reraise(signal);
    }
    ExitCode::from(code)
}

/// An error that ends the program: its exit code, and the message for the user.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
    /// Whether `lead` and `once --repeat` try again.
    pub(crate) is_outage: bool,
    /// The fault of the request, if one has failed.
    pub(crate) fault: Option<Fault>,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), is_outage: code == UNAVAILABLE, fault: None }
    }

    /// Whether a request has failed with a fault that shows this `sign`.
    pub(crate) fn has(&self, sign: impl FnOnce(&Fault) -> bool) -> bool {
        self.fault.as_ref().is_some_and(sign)
    }

    pub(crate) fn report(&self) -> u8 {
        print_error(&self.message);
        self.code
    }

    /// The failure to start a process or a thread, which `what` names.
    pub(crate) fn cannot_start(what: &str, error: &io::Error) -> Self {
        Self::new(OTHER, format!("cannot start {what}: {}", with_remedy(error)))
    }

    pub(crate) fn no_thread(error: &io::Error) -> Self {
        Self::cannot_start("a thread", error)
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(USAGE, message)
    }
}

impl From<redismutex::Error> for Failure {
    fn from(error: redismutex::Error) -> Self {
        use redismutex::Error;
        let code = match &error {
            Error::BlockTimeExceeded { .. } => BUSY,
            Error::Lost { .. } => LOST,
            // A `Config` error that names no key is about an option.
            Error::Config { key: None, .. } => USAGE,
            Error::Config { .. } | Error::Denied { .. } | Error::Forked => OTHER,
            _ => UNAVAILABLE,
        };
        let message = match &error {
            // Only the cause is shown, because the library's prefix would add nothing.
            Error::Unavailable { key: None, cause, .. } => cause.to_string(),
            _ => crate::login_hint::blame_empty_file(&error).unwrap_or_else(|| error.to_string()),
        };
        let failure = Self { fault: fault_of(&error).cloned(), ..Self::new(code, message) };
        // A limit of this host is not the server's fault, but it may pass as an outage does.
        let is_local =
            failure.is_outage && failure.fault.as_ref().is_some_and(Fault::is_host_limit);
        if is_local { Self { code: OTHER, ..failure } } else { failure }
    }
}

/// The fault behind `error`, if a request has failed.
pub(crate) fn fault_of(error: &redismutex::Error) -> Option<&Fault> {
    use redismutex::Error;
    match error {
        Error::Unavailable { cause, .. } | Error::Denied { cause, .. } => Some(cause.fault()),
        _ => None,
    }
}

/// The text of `error` without its hint.
pub(crate) fn without_hint(error: &redismutex::Error) -> String {
    let mut text = error.to_string();
    let end = match fault_of(error) {
        // The text ends with the fault's message.
        Some(fault) => text.len() - (fault.message.len() - fault.facts().len()),
        // `Error::Config` has only a message.
        None => split_hint(&text).0.len(),
    };
    text.truncate(end);
    text
}

/// Kills this process with the signal, because a shell leaves a loop on Ctrl-C only if its child
/// died of SIGINT. Returns if the signal cannot kill this process.
fn reraise(number: i32) {
    if std::process::id() == 1 {
        // PID 1 cannot be killed by a signal that it raises.
        return;
    }
    // Turn core dumps off, because it was the command that crashed, not this process.
    let _ = nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_CORE, 0, 0);
    let _ = SigSet::all().thread_unblock();
    let _ = emulate_default_handler(number);
    // If the process is still alive, the signal has no handler, so `raise` alone kills it.
    let _ = raise(number);
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::new(OTHER, format!("cannot write: {error}"))
    }
}

/// Unlike `eprintln!`, does not panic if standard error is closed.
pub(crate) fn print_error(sentence: &str) {
    let _ = io::stderr().write_all(crate::message::line(sentence).as_bytes());
}
