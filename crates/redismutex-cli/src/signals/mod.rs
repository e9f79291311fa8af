//! Catches signals and queues them by number.

pub(crate) mod pid_one;
mod uncommon;

pub(crate) use uncommon::block_uncommon;

use crate::exit::{Failure, OTHER};
use crate::process::procfs;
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
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// A command that still runs this long after SIGINT or SIGQUIT is not shutting down.
const LONGEST_SHUTDOWN: Duration = Duration::from_secs(60);
pub(crate) const TERMINATION_SIGNALS: [i32; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
/// The signals with which a service is told to reload, or to reopen its logs.
pub(crate) const RELOAD_SIGNALS: [i32; 3] = [SIGHUP, SIGUSR1, SIGUSR2];
/// The signals that get a handler: those that commonly end a wait, and SIGCHLD.
const HANDLED: [i32; 8] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGALRM, SIGUSR1, SIGUSR2, SIGCHLD];

static SURVIVES_RELOADS: AtomicBool = AtomicBool::new(false);
static TERMINATIONS: AtomicU32 = AtomicU32::new(0);

/// How many signals have asked this process to end, in all of its [`Signals`].
pub(crate) fn terminations() -> u32 {
    TERMINATIONS.load(Ordering::Relaxed)
}

/// From now on, [`RELOAD_SIGNALS`] do not end this process, even while it has no [`Signals`]. They
/// get a handler, because the command would inherit an ignored signal.
pub(crate) fn survive_reloads() -> Result<(), Failure> {
    if !SURVIVES_RELOADS.swap(true, Ordering::Relaxed) {
        for number in RELOAD_SIGNALS.into_iter().filter(|number| !was_ignored(*number)) {
            signal_hook::flag::register(number, Arc::default()).map_err(catch_failed)?;
        }
        pid_one::disarm(&RELOAD_SIGNALS);
    }
    Ok(())
}

/// Whether the signal is meant only for a running command, after [`survive_reloads`].
pub(crate) fn is_reload(number: i32) -> bool {
    SURVIVES_RELOADS.load(Ordering::Relaxed) && RELOAD_SIGNALS.contains(&number)
}

/// Whether the signal asks the command and this process to end.
pub(crate) fn is_termination(number: i32) -> bool {
    TERMINATION_SIGNALS.contains(&number) && !is_reload(number)
}

/// Whether the sender surely meant to end this process, so that the exit needs no explanation.
pub(crate) fn is_deliberate_stop(number: i32) -> bool {
    matches!(number, SIGINT | SIGQUIT | SIGTERM)
}

/// What a signal does to a program that does not catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DefaultAction {
    Ends,
    Stops,
    None,
}

pub(crate) fn default_action(number: i32) -> DefaultAction {
    match number {
        SIGCHLD | SIGCONT | SIGURG | SIGWINCH => DefaultAction::None,
        SIGTSTP | SIGTTIN | SIGTTOU => DefaultAction::Stops,
        _ => DefaultAction::Ends,
    }
}

/// Such as `SIGTERM`, or `signal 40` for a real-time signal.
pub(crate) fn name(number: i32) -> String {
    let named = nix::sys::signal::Signal::try_from(number).map(|it| it.as_str().to_owned());
    named.unwrap_or_else(|_| format!("signal {number}"))
}

/// The queue of caught signals.
pub(crate) struct Signals {
    delivery: RefCell<SignalDelivery<UnixStream, SignalOnly>>,
    uncommon: Option<uncommon::SignalQueue>,
    got_termination_signal: Cell<bool>,
    was_terminated: Cell<bool>,
    /// Whether the next SIGTERM is kept from the command, for `--finish-run`.
    pub(crate) withholds_term: Cell<bool>,
    interrupted: Cell<Option<Instant>>,
}

impl Signals {
    pub(crate) fn catch() -> Result<Self, Failure> {
        Self::with_handlers(&TERMINATION_SIGNALS)
    }

    /// Starts catching all signals that can be forwarded. Call on the thread that reads the queue.
    /// Every other thread must call [`block_uncommon`].
    pub(crate) fn catch_all() -> Result<Self, Failure> {
        let mut caught = Self::with_handlers(&HANDLED)?;
        caught.uncommon = uncommon::SignalQueue::catch();
        if caught.uncommon.is_none() {
            caught.handle(&uncommon::PORTABLE)?;
        }
        Ok(caught)
    }

    fn with_handlers(signals: &[i32]) -> Result<Self, Failure> {
        let delivery = UnixStream::pair()
            .and_then(|(read, write)| SignalDelivery::with_pipe(read, write, SignalOnly, [0; 0]));
        let caught = Self {
            delivery: RefCell::new(delivery.map_err(catch_failed)?),
            uncommon: None,
            got_termination_signal: Cell::default(),
            was_terminated: Cell::default(),
            withholds_term: Cell::default(),
            interrupted: Cell::default(),
        };
        caught.handle(signals)?;
        pid_one::disarm(signals);
        // Unblock all signals, because the mask inherited from the parent may block some.
        let _ = SigSet::all().thread_unblock();
        Ok(caught)
    }

    fn handle(&self, signals: &[i32]) -> Result<(), Failure> {
        let handle = self.delivery.borrow().handle();
        let caught = signals.iter().filter(|number| Self::is_wanted(**number));
        caught.copied().try_for_each(|number| handle.add_signal(number)).map_err(catch_failed)
    }

    /// Whether to catch the signal. One that was ignored at start-up (as under nohup) is not
    /// caught, so the command ignores it too. SIGCHLD always is, or the exit status would be lost.
    fn is_wanted(number: i32) -> bool {
        !was_ignored(number) || number == SIGCHLD
    }

    /// Drains the queue.
    pub(crate) fn pending(&self) -> Vec<i32> {
        let mut pending: Vec<i32> = self.delivery.borrow_mut().pending().collect();
        pending.extend(self.uncommon.iter().flat_map(|uncommon| uncommon.pending()));
        pending.retain(|number| Self::is_wanted(*number));
        for number in pending.iter().filter(|number| is_termination(**number)) {
            self.got_termination_signal.set(true);
            TERMINATIONS.fetch_add(1, Ordering::Relaxed);
            match *number {
                SIGTERM => self.was_terminated.set(true),
                // SIGHUP does not count as a shutdown, as it may only ask for a reload.
                SIGHUP => {}
                _ => self.interrupted.set(Some(Instant::now())),
            }
        }
        pending
    }

    pub(crate) fn got_termination_signal(&self) -> bool {
        self.got_termination_signal.get()
    }

    /// Whether the command may be shutting down: after SIGTERM, or shortly after SIGINT or SIGQUIT,
    /// which a command such as a shell may survive.
    pub(crate) fn is_terminating(&self) -> bool {
        let is_ending = |since: Instant| since.elapsed() < LONGEST_SHUTDOWN;
        self.was_terminated.get() || self.interrupted.get().is_some_and(is_ending)
    }

    /// Drains the queue and returns its first signal.
    pub(crate) fn first_pending(&self) -> Option<i32> {
        self.pending().into_iter().next()
    }

    /// Waits until a signal arrives, `input` is readable, or `timeout` passes. Returns whether
    /// `input` is readable.
    pub(crate) fn wait(&self, input: Option<BorrowedFd<'_>>, timeout: Option<Duration>) -> bool {
        let delivery = self.delivery.borrow();
        let mut fds = vec![readable(delivery.get_read().as_fd())];
        fds.extend(input.map(readable));
        fds.extend(self.uncommon.iter().map(|uncommon| readable(uncommon.fd())));
        #[cfg(not(has_linux_calls))]
        let timeout = timeout.map(|timeout| timeout.min(LONGEST_POLL));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        #[cfg(has_linux_calls)]
        let alarm = timeout.and_then(alarm);
        #[cfg(has_linux_calls)]
        fds.extend(alarm.iter().map(|alarm| readable(alarm.as_fd())));
        // The only expected error is EINTR, which also means that a signal has arrived.
        let _ = poll(&mut fds, timeout.as_ref());
        input.is_some() && !fds[1].revents().is_empty()
    }
}

/// Without `ppoll`, a longer timeout fails at once, and the caller would spin.
#[cfg(not(has_linux_calls))]
const LONGEST_POLL: Duration = Duration::from_millis(i32::MAX as u64);

/// A timer that becomes readable after `timeout`. Unlike the timeout of `ppoll`, it counts the time
/// in which the process is frozen.
#[cfg(has_linux_calls)]
fn alarm(timeout: Timespec) -> Option<rustix::fd::OwnedFd> {
    use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};
    let timer = time::timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC).ok()?;
    let once = Itimerspec { it_value: timeout, it_interval: Timespec::default() };
    time::timerfd_settime(&timer, TimerfdTimerFlags::empty(), &once).ok().map(|_| timer)
}

fn readable(socket: BorrowedFd<'_>) -> PollFd<'_> {
    PollFd::from_borrowed_fd(socket, PollFlags::IN)
}

fn catch_failed(error: io::Error) -> Failure {
    Failure::new(OTHER, format!("cannot catch signals: {error}"))
}

/// Whether this process was started with the signal ignored, as under `nohup`. The first call must
/// come before any handler is installed.
pub(crate) fn was_ignored(number: i32) -> bool {
    static IGNORED: LazyLock<u64> = LazyLock::new(ignored);
    has(*IGNORED, number)
}

/// Gives the programs that this process starts the default action for a signal that it was told to
/// ignore. `exec` resets a handler, and [`Signals`] still does not report the signal.
pub(crate) fn restore_for_children(number: i32) -> Result<(), Failure> {
    if was_ignored(number) {
        signal_hook::flag::register(number, Arc::default()).map_err(catch_failed)?;
    }
    Ok(())
}

fn ignored() -> u64 {
    if let Some(mask) = parse_mask(procfs::own_status("SigIgn:")) {
        return mask;
    }
    // Without /proc, ask a shell: it cannot trap a signal that was ignored when it started.
    let script = "for n in 1 2 3 15; do trap \"echo $n\" $n; kill -$n $$; done";
    let mut shell = Command::new("/bin/sh");
    let shell = shell.args(["-c", script]).stdin(Stdio::null()).stderr(Stdio::null());
    let Ok(output) = shell.output() else { return 0 };
    let output = String::from_utf8_lossy_owned(output.stdout);
    let trapped: Vec<i32> = output.lines().filter_map(|line| line.parse().ok()).collect();
    let ignored = TERMINATION_SIGNALS.iter().filter(|number| !trapped.contains(number));
    ignored.fold(0, |mask, number| mask | 1 << (number - 1))
}

/// Whether the mask `kind` in /proc/PID/status, such as `SigIgn:`, has the signal. `false` if the
/// mask cannot be read.
pub(crate) fn is_in_mask(pid: i32, kind: &str, number: i32) -> bool {
    has(parse_mask(procfs::status(pid, kind)).unwrap_or(0), number)
}

fn parse_mask(text: Option<String>) -> Option<u64> {
    u64::from_str_radix(&text?, 16).ok()
}

fn has(mask: u64, number: i32) -> bool {
    mask >> (number - 1) & 1 == 1
}

/// Stops this process, as an uncaught SIGTSTP would.
pub(crate) fn suspend() {
    let _ = raise(signal_hook::consts::SIGSTOP);
}
