//! The command of the run in the background: tells the variables, watches over the shell, and tells
//! it of a loss.

use super::attach::{self, ATTACH, Shell, Watched};
use super::backup::{self, BACKUP, Backup};
use super::{END, HOLDER, KILL_AFTER, script};
use crate::run::guardian::family::{Family, Member, all, is_known};
use crate::signals::{Signals, mask_of};
use nix::libc::{SIGKILL, SIGTERM, SIGUSR1};
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpgid, getpgrp};
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::parent_id;
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::time::{Duration, Instant};

/// What `ps` shows, and what `release --value` looks for.
pub(super) const NAME: &std::ffi::CStr = c"lock-holder";
/// Asks the holder to give the lock back.
pub(super) const GIVE_BACK: Signal = Signal::SIGUSR1;
const VARIABLES: [&str; 5] =
    ["REDISMUTEX_KEY", VALUE, "REDISMUTEX_FENCE", "REDISMUTEX_EXPIRES_AT", "REDISMUTEX_HELD"];
pub(super) const VALUE: &str = "REDISMUTEX_VALUE";
/// The processes that keep the locks of a shell, as `TOKEN:PID`: for `release`, where the system
/// does not list processes.
pub(super) const HOLDERS: &str = "REDISMUTEX_HOLDERS";
/// How often to look whether the shell has ended.
const SHELL_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the lock waits for a shell to attach, if the parent of `hold` has ended.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a further step may work without the lock.
const STEP: Duration = Duration::from_millis(10);
/// How long the run may take to find out why the lock was lost.
const REASON: Duration = Duration::from_secs(2);
/// The reason if the run gives none.
const NO_REASON: &str = "redismutex: the lock was lost: a background process of `hold` was killed \
                         or stopped, or the server does not answer\n";

/// Does its work if this process was started as a holder, as its backup, or to attach to one;
/// `None`: it was not.
pub(crate) fn step() -> Option<u8> {
    let mut words = std::env::args_os().skip(1);
    let subcommand = words.next()?;
    let outcome = if subcommand == ATTACH {
        attach::attach()
    } else if subcommand == BACKUP {
        backup::run()
    } else if subcommand == HOLDER {
        let shell: i32 = words.next()?.to_str()?.parse().ok()?;
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_name(NAME);
        let watched = Arc::default();
        let outcome = hold(shell, words.next().is_some_and(|word| word == ATTACH), &watched);
        // The thread that accepts shells keeps `watched` from being dropped.
        attach::lock(&watched).backup = None;
        outcome
    } else {
        return None;
    };
    Some(outcome.map_or_else(|failure| failure.report(), |()| 0))
}

/// `shell`: 0 holds the lock until it is released. `may_attach`: `shell` is only the parent of
/// `hold`, and the shell that evaluates the output will attach.
fn hold(
    shell: i32,
    may_attach: bool,
    watched: &Arc<Mutex<Watched>>,
) -> Result<(), crate::exit::Failure> {
    let signals = Signals::catch_all()?;
    let shells = Vec::from_iter((shell > 0).then(|| Shell::of(shell)).flatten());
    let backup = (shell > 0).then(Backup::start).transpose()?;
    *attach::lock(watched) = Watched { shells, backup, ..Watched::default() };
    attach::lock(watched).back_up();
    let mut code = Vec::new();
    for name in VARIABLES {
        code.extend(script::export(name, std::env::var_os(name).unwrap_or_default().as_bytes()));
    }
    if !is_known() {
        code.extend(script::export(HOLDERS, holders().as_bytes()));
    }
    if may_attach {
        code.extend(script::attach(&std::env::current_exe()?, &attach::listen(watched.clone())?));
    }
    code.push(END);
    io::stdout().write_all(&code)?;
    io::stdout().flush()?;
    let began = Instant::now();
    loop {
        let pending = signals.pending();
        let mut watched = attach::lock(watched);
        let is_awaited = may_attach && !watched.is_attached && began.elapsed() < ATTACH_TIMEOUT;
        let has_ended = shell > 0 && !is_awaited && !watched.shells.iter().any(is_at_work);
        let is_given_back = pending.contains(&SIGUSR1);
        watched.is_closed = has_ended || is_given_back || pending.contains(&SIGTERM);
        if watched.is_closed {
            if !has_ended && !is_given_back {
                // A `release` in a trap of the shell must not find the holder and wait for its end.
                #[cfg(target_os = "linux")]
                let _ = nix::sys::prctl::set_name(c"lock-lost");
                end_all(&watched.shells);
            }
            return Ok(());
        }
        for shell in &mut watched.shells {
            if let Some(steps) = &mut shell.steps {
                steps.record(shell.process);
            }
        }
        drop(watched);
        signals.wait(None, Some(SHELL_POLL_INTERVAL));
    }
}

/// A shell that was killed was at a step, and that works on.
fn is_at_work(shell: &Shell) -> bool {
    shell.process.is_alive() || shell.steps.as_ref().is_some_and(|steps| steps.left().is_alive())
}

/// The lock is lost: ends the work of all shells at the same time.
pub(super) fn end_all(shells: &[Shell]) {
    // A subshell ends with the shell that started it, and must not get TERM twice.
    let is_nested = |shell: &&Shell| {
        let parent = Member::parent_of(shell.process.pid());
        let mut ancestors = std::iter::successors(parent, |pid| Member::parent_of(*pid));
        ancestors.any(|pid| shells.iter().any(|it| Some(it.process) == Member::of(pid)))
    };
    let outermost: Vec<&Shell> = shells.iter().filter(|shell| !is_nested(shell)).collect();
    let end = |shell: &Shell| match &shell.steps {
        _ if shell.process.is_alive() => end_work(shell.process),
        Some(steps) => steps.left().end(KILL_AFTER, |family| family.grow(None), |_| {}),
        None => {}
    };
    std::thread::scope(|scope| {
        for shell in outermost {
            scope.spawn(move || end(shell));
        }
    });
}

/// Those that the shell knew before, and this one.
fn holders() -> OsString {
    let mut all = std::env::var_os(HOLDERS).unwrap_or_default();
    all.push(" ");
    all.push(std::env::var_os(VALUE).unwrap_or_default());
    all.push(format!(":{}", std::process::id()));
    all
}

/// The lock is lost: the shell has to end, and the step that it is at, which a shell would wait
/// for.
fn end_work(shell: Member) {
    // Opened now: it is not to be found when the shell has ended.
    let errors = OpenOptions::new().append(true).open(format!("/proc/{}/fd/2", shell.pid()));
    let reason = std::thread::spawn(move || tell_reason(errors?));
    let ours = getpgrp();
    // The first process of a container is the parent of ours, too.
    let steps = |family: &mut Family| family.grow(Some(ours));
    let mut work = Family::of(Some(shell));
    if is_beyond_signals(shell) {
        // It goes on to its next step, until it has no more.
        let kill_at = Instant::now() + KILL_AFTER;
        while shell.is_alive() {
            work.end_joined(steps);
            if Instant::now() >= kill_at {
                work.signal(SIGKILL);
            }
            std::thread::sleep(STEP);
        }
        return;
    }
    if is_prompt(shell) {
        // A person reads why, and goes on without the lock. Only what runs has to end.
        steps(&mut work);
        work.leave(shell);
    }
    let (group, before) = (getpgid(Some(Pid::from_raw(shell.pid()))), all());
    let last = |family: &mut Family| {
        let _ = group.map(|group| family.adopt(group, &before));
    };
    work.end(KILL_AFTER, steps, last);
    let give_up_at = Instant::now() + REASON + SHELL_POLL_INTERVAL;
    while !reason.is_finished() && Instant::now() < give_up_at {
        std::thread::sleep(SHELL_POLL_INTERVAL);
    }
}

/// Hands on what the run says of the loss: our standard input is its standard error.
fn tell_reason(mut errors: fs::File) -> io::Result<()> {
    // Every shell is told the same line.
    static LINE: OnceLock<String> = OnceLock::new();
    let line = LINE.get_or_init(|| {
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || sender.send(io::stdin().lines().next()));
        match receiver.recv_timeout(REASON) {
            Ok(Some(Ok(line))) => line + "\n",
            _ => NO_REASON.to_owned(),
        }
    });
    errors.write_all(line.as_bytes())
}

/// The system keeps signals from the first process of a container, unless it catches them.
fn is_beyond_signals(shell: Member) -> bool {
    shell.pid() == 1 && mask_of("1", "SigCgt:") >> (SIGTERM - 1) & 1 == 0 && !is_prompt(shell)
}

/// Whether a person types commands to this shell: it has no script, and reads from a terminal.
pub(super) fn is_prompt(shell: Member) -> bool {
    let line = fs::read(format!("/proc/{}/cmdline", shell.pid())).unwrap_or_default();
    let input = fs::read_link(format!("/proc/{}/fd/0", shell.pid())).unwrap_or_default();
    let mut words = line.split(|byte| *byte == 0).filter(|word| !word.is_empty()).skip(1);
    words.all(|word| word.starts_with(b"-")) && input.starts_with("/dev/pts")
}

/// The process that called `hold`. `$(…)` runs us in a copy of a shell that ends at once: it has
/// the same command line, and our output. A copy for `( … )` has another output, and takes the lock
/// for itself.
pub(super) fn shell() -> i32 {
    let line = |pid: i32| fs::read(format!("/proc/{pid}/cmdline")).ok();
    let output = |pid: i32| fs::read_link(format!("/proc/{pid}/fd/1")).ok();
    let ours = output(std::process::id().cast_signed());
    let mut shell = parent_id().cast_signed();
    while let Some(parent) = Member::parent_of(shell).filter(|parent| *parent > 0) {
        if line(parent).is_none() || line(parent) != line(shell) || output(shell) != ours {
            break;
        }
        shell = parent;
    }
    shell
}

/// What others see beside the lock.
pub(super) fn label() -> String {
    crate::identity::label("hold".as_ref())
}
