//! Signals: caught, and handed on by number.
//!
//! Knows which signals can be caught, and what each does to a program that does not catch it. Must
//! not know what comes of them.

#[cfg(not(target_os = "linux"))]
#[path = "handled.rs"]
mod uncommon;
#[cfg(target_os = "linux")]
mod uncommon;

pub(crate) use uncommon::block_uncommon;

use crate::exit::{Failure, OTHER};
use nix::sys::signal::SigSet;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use signal_hook::consts::{
    SIGALRM, SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG,
    SIGUSR1, SIGUSR2, SIGWINCH,
};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;
use signal_hook::low_level::raise;
use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// A command that got INT or QUIT, and has not ended after this time, goes on.
const LONGEST_SHUTDOWN: Duration = Duration::from_secs(60);
/// They ask a program to end.
pub(crate) const TERMINATION_SIGNALS: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
/// What commonly ends a program that waits, and SIGCHLD.
const HANDLED: [i32; 8] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGALRM, SIGUSR1, SIGUSR2, SIGCHLD];

/// What a signal does to a program that does not catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DefaultAction {
    Ends,
    Stops,
    None,
}

/// What the signal does to a program that does not catch it.
pub(crate) fn default_action(number: i32) -> DefaultAction {
    match number {
        SIGCHLD | SIGCONT | SIGURG | SIGWINCH => DefaultAction::None,
        SIGTSTP | SIGTTIN | SIGTTOU => DefaultAction::Stops,
        _ => DefaultAction::Ends,
    }
}

/// `SIGTERM`; a real-time signal has a number only.
pub(crate) fn name(number: i32) -> String {
    let named = nix::sys::signal::Signal::try_from(number).map(|it| it.as_str().to_owned());
    named.unwrap_or_else(|_| format!("signal {number}"))
}

/// Signals that were caught, until they are asked for.
pub(crate) struct Signals {
    delivery: RefCell<SignalDelivery<UnixStream, SignalOnly>>,
    #[cfg(target_os = "linux")]
    uncommon: Option<uncommon::SignalQueue>,
    /// The signals that were ignored when we were started, as bits.
    ignored: u64,
    got_termination_signal: Cell<bool>,
    was_terminated: Cell<bool>,
    interrupted: Cell<Option<Instant>>,
}

impl Signals {
    /// Catches those that ask a program to end, from now on.
    pub(crate) fn catch() -> Result<Self, Failure> {
        Self::with_handlers(&TERMINATION_SIGNALS)
    }

    /// Catches all that can be passed on, from now on. To be called on the thread that asks for
    /// them; every other has to [`block_uncommon`].
    pub(crate) fn catch_all() -> Result<Self, Failure> {
        let caught = Self::with_handlers(&HANDLED)?;
        #[cfg(target_os = "linux")]
        let caught =
            Self { uncommon: Some(uncommon::SignalQueue::catch().map_err(failed)?), ..caught };
        #[cfg(not(target_os = "linux"))]
        caught.handle(&uncommon::UNCOMMON)?;
        Ok(caught)
    }

    fn with_handlers(signals: &[i32]) -> Result<Self, Failure> {
        let delivery = UnixStream::pair()
            .and_then(|(read, write)| SignalDelivery::with_pipe(read, write, SignalOnly, [0; 0]));
        let caught = Self {
            delivery: RefCell::new(delivery.map_err(failed)?),
            #[cfg(target_os = "linux")]
            uncommon: None,
            ignored: ignored(),
            got_termination_signal: Cell::default(),
            was_terminated: Cell::default(),
            interrupted: Cell::default(),
        };
        caught.handle(signals)?;
        // Also where the caller has blocked them.
        let _ = SigSet::all().thread_unblock();
        Ok(caught)
    }

    fn handle(&self, signals: &[i32]) -> Result<(), Failure> {
        let handle = self.delivery.borrow().handle();
        let caught = signals.iter().filter(|number| self.is_wanted(**number));
        caught.copied().try_for_each(|number| handle.add_signal(number)).map_err(failed)
    }

    /// A signal that the caller wants to be ignored (nohup does) is left alone: to catch it would
    /// undo the wish, for the command too. An ignored SIGCHLD would lose the exit code of the
    /// command; nobody ignores it on purpose.
    fn is_wanted(&self, number: i32) -> bool {
        number == SIGCHLD || self.ignored >> (number - 1) & 1 == 0
    }

    /// Those that have come since the last time.
    pub(crate) fn pending(&self) -> Vec<i32> {
        let mut pending: Vec<i32> = self.delivery.borrow_mut().pending().collect();
        #[cfg(target_os = "linux")]
        pending.extend(self.uncommon.iter().flat_map(|uncommon| uncommon.pending()));
        pending.retain(|number| self.is_wanted(*number));
        for number in pending.iter().filter(|number| TERMINATION_SIGNALS.contains(number)) {
            self.got_termination_signal.set(true);
            match *number {
                SIGTERM => self.was_terminated.set(true),
                // It may only ask to read a configuration again.
                SIGHUP => {}
                _ => self.interrupted.set(Some(Instant::now())),
            }
        }
        pending
    }

    /// Whether a signal has ever asked for the end.
    pub(crate) fn got_termination_signal(&self) -> bool {
        self.got_termination_signal.get()
    }

    /// Whether the command may be ending because a signal has told it to. One that goes on for long
    /// after INT or QUIT means something else by these, as a shell does.
    pub(crate) fn is_terminating(&self) -> bool {
        let is_ending = |since: Instant| since.elapsed() < LONGEST_SHUTDOWN;
        self.was_terminated.get() || self.interrupted.get().is_some_and(is_ending)
    }

    /// The signal that ends a wait, if one has come.
    pub(crate) fn ending(&self) -> Option<i32> {
        self.pending().into_iter().next()
    }

    /// Waits until a signal comes, or `line` has something to be read, or the time is up.
    pub(crate) fn wait(&self, line: Option<&UnixStream>, timeout: Option<Duration>) {
        let delivery = self.delivery.borrow();
        let mut lines = vec![reading(delivery.get_read().as_fd())];
        lines.extend(line.map(|line| reading(line.as_fd())));
        #[cfg(target_os = "linux")]
        lines.extend(self.uncommon.iter().map(|uncommon| reading(uncommon.fd())));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        // An error is a signal that has come meanwhile.
        let _ = poll(&mut lines, timeout.as_ref());
    }
}

fn reading(line: BorrowedFd<'_>) -> PollFd<'_> {
    PollFd::from_borrowed_fd(line, PollFlags::IN)
}

fn failed(error: io::Error) -> Failure {
    Failure::new(OTHER, format!("cannot catch signals: {error}"))
}

/// The signals that this process ignores, as bits.
fn ignored() -> u64 {
    if std::fs::exists("/proc/self/status").unwrap_or(false) {
        return mask_of("self", "SigIgn:");
    }
    // A shell cannot trap what was ignored when it began.
    let script = "for n in 1 2 3 15; do trap \"echo $n\" $n; kill -$n $$; done";
    let mut shell = Command::new("/bin/sh");
    let shell = shell.args(["-c", script]).stdin(Stdio::null()).stderr(Stdio::null());
    let Ok(said) = shell.output() else { return 0 };
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    let trapped: Vec<i32> = said.lines().filter_map(|line| line.parse().ok()).collect();
    let ignored = TERMINATION_SIGNALS.iter().filter(|number| !trapped.contains(number));
    ignored.fold(0, |mask, number| mask | 1 << (number - 1))
}

/// The signals of one kind of a process, as bits, as Linux tells them; none where it does not.
pub(crate) fn mask_of(process: &str, kind: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(kind));
    line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

/// Stops this process, as a signal does that asks for it and is not caught.
pub(crate) fn suspend() {
    let _ = raise(signal_hook::consts::SIGSTOP);
}
