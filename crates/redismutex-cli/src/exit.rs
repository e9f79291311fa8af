//! The exit codes: the one table that the program, its help and its man page are made from.
//!
//! Knows what each code means. Must not know how a command comes by it.

use nix::sys::signal::SigSet;
use signal_hook::low_level::{emulate_default_handler, raise};
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};
use std::sync::atomic::{AtomicI32, Ordering};

/// The signal that ended the command or the wait; we end by it, too.
static FATAL_SIGNAL: AtomicI32 = AtomicI32::new(0);

/// Someone else has the lock, unless `--conflict-exit-code` says otherwise; of the other commands:
/// no.
pub(crate) const BUSY: u8 = 1;
/// The command line cannot be understood. The parser's own code, too.
pub(crate) const USAGE: u8 = 2;
/// `EX_UNAVAILABLE` of sysexits.h.
pub(crate) const UNAVAILABLE: u8 = 69;
/// `EX_SOFTWARE` of sysexits.h: whatever has no code of its own.
pub(crate) const OTHER: u8 = 70;
/// The first number after those of sysexits.h, used by no shell and no common tool.
pub(crate) const LOST: u8 = 79;
/// As every shell has it.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// As every shell has it.
pub(crate) const NOT_FOUND: u8 = 127;
/// As every shell has it: plus the number of the signal.
pub(crate) const SIGNALLED: u8 = 128;

/// Each code and its meaning, for people.
const TABLE: &[(&str, &str)] = &[
    ("0", "done; also when busy, with --quiet-busy, and when the run of `once` had its turn"),
    ("1", "busy: someone else has the lock (-E changes this code); elsewhere: the answer is no"),
    ("2", "wrong usage: an option, a variable or a file named there; or no server named"),
    ("69", "the server cannot be reached or does not answer"),
    (
        "70",
        "another error: the server refuses us, the key is not a lock, a process cannot be started",
    ),
    ("79", "the lock was lost while the command ran"),
    ("126", "the command was found but cannot be executed"),
    ("127", "the command was not found"),
    ("128+N", "the command, or the wait for the lock, was ended by signal N"),
    ("other", "the command's own exit code"),
];

/// The table as `--help` prints it.
pub(crate) fn table() -> String {
    let mut text = String::from("Exit codes:\n");
    for (code, meaning) in TABLE {
        let _ = writeln!(text, "  {code:<6} {meaning}");
    }
    text
}

/// The table as the man page prints it.
pub(crate) fn rows() -> &'static [(&'static str, &'static str)] {
    TABLE
}

/// The code for how a command ended.
pub(crate) fn of_status(status: ExitStatus) -> u8 {
    match (status.code(), status.signal()) {
        (None, Some(signal)) => of_signal(signal),
        (code, _) => code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX),
    }
}

/// The code that a shell shows for what this signal ended. To leave with it is to die of the
/// signal.
pub(crate) fn of_signal(signal: i32) -> u8 {
    FATAL_SIGNAL.store(signal, Ordering::Relaxed);
    u8::try_from(signal).map_or(u8::MAX, |signal| SIGNALLED.saturating_add(signal))
}

/// The end of the program, when all is put away.
pub(crate) fn leave(code: u8) -> ExitCode {
    let signal = FATAL_SIGNAL.load(Ordering::Relaxed);
    if signal != 0 && code == of_signal(signal) {
        reraise(signal);
    }
    ExitCode::from(code)
}

/// Why a command did not do its work: a sentence and the code to exit with.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Says it on standard error, as far as anybody listens; the code is what remains.
    pub(crate) fn report(&self) -> u8 {
        print_error(&self.message);
        self.code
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
            // A setting, not the lock.
            Error::Config { key: None, .. } => USAGE,
            Error::Config { .. } | Error::Denied { .. } | Error::Forked => OTHER,
            _ => UNAVAILABLE,
        };
        let message = match &error {
            // What the server or the system said needs no preface.
            Error::Unavailable { key: None, cause, .. } => cause.to_string(),
            _ => error.to_string(),
        };
        Self::new(code, message)
    }
}

/// Ends this process by the signal, so that who started it sees that: a shell's loop ends by Ctrl-C
/// only then. Returns where that cannot be.
fn reraise(number: i32) {
    if std::process::id() == 1 {
        // The first process of a container cannot be ended by its own signal.
        return;
    }
    // The core is the command's to leave, not ours.
    let _ = nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_CORE, 0, 0);
    let _ = SigSet::all().thread_unblock();
    let _ = emulate_default_handler(number);
    // One that has no handler has its effect at once.
    let _ = raise(number);
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::new(OTHER, format!("cannot write: {error}"))
    }
}

/// Says on standard error what a watcher should know, as far as anybody listens.
pub(crate) fn print_error(sentence: &str) {
    let _ = writeln!(io::stderr(), "redismutex: {sentence}");
}
