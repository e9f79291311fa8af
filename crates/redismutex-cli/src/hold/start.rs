//! The `hold` that the shell calls: starts the background run, and relays the holder's output.

use super::backup::BACKGROUND;
use super::protocol::{ATTACH, DEADLINE_SIGNAL, END_MARK, HOLDER, RELEASE_SIGNAL};
use super::terminate::KILL_AFTER;
use super::{pid_one, shell};
use crate::args::{HoldArgs, RunArgs};
use crate::env::{HOLD_FOR, is_background_hold};
use crate::exit::{self, Failure, OTHER};
use crate::identity::current_exe;
use crate::process::{Process, has_procfs, session_id};
use crate::relay::Relay;
use crate::report::WRITE_TIMEOUT_AT_END;
use crate::signals::{Signals, restore_for_children};
use crate::{releases, run};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _, PipeReader, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// Extra time for the holder to kill the shell and print the reason, before it is killed itself.
const HOLDER_MARGIN: Duration = Duration::from_secs(5);
const RELAY_POLL_INTERVAL: Duration = Duration::from_millis(1);
const WHICH_SHELL: &str = "cannot find the calling shell without /proc: use `hold --pid $$`";

/// Prints the variables once the lock is held, or else a command that makes `eval` fail.
pub(crate) fn hold(args: &HoldArgs) -> Result<u8, Failure> {
    let held = start(args);
    let code = held.as_ref().map_or_else(|failure| failure.code, |code| *code);
    if code != 0 && !is_background_hold() {
        fail(code);
    }
    held
}

/// Prints a command that exits with `code`. Without it, `eval` would succeed and the script would
/// go on without the lock. `(exit N)` would be simpler, but fish has no subshells.
pub(crate) fn fail(code: u8) {
    let _ = writeln!(io::stdout(), "/bin/sh -c 'exit {code}'");
}

/// Starts the background run and relays the holder's output.
fn start(args: &HoldArgs) -> Result<u8, Failure> {
    if let Some(shell) = std::env::var_os(HOLD_FOR) {
        crate::local::close_inherited(&args.server.files().collect::<Vec<_>>());
        let mut command = vec![current_exe()?.into(), HOLDER.into(), shell];
        command.extend(args.pid.is_none().then(|| ATTACH.into()));
        return Ok(run::run(&as_run(args, command)));
    }
    if args.server.files().any(|file| file == Path::new("/dev/stdin")) {
        return Err(Failure::usage("`hold` reads no standard input: name a file, or write <(...)"));
    }
    if let Some(pid) = args.pid.filter(|pid| *pid > 0 && Process::of(*pid).is_none()) {
        return Err(Failure::usage(format!("--pid {pid}: there is no such process")));
    }
    if args.pid.is_none() && !has_procfs() {
        return Err(Failure::usage(WHICH_SHELL));
    }
    let shell = args.pid.unwrap_or_else(shell::caller);
    check(shell, args.pid.is_some())?;
    let mut command = std::process::Command::new(current_exe()?);
    command.args(std::env::args_os().skip(1)).env(HOLD_FOR, shell.to_string());
    // A separate process group keeps Ctrl-C from reaching the background run.
    let (output, their_output) = io::pipe()?;
    command.process_group(0).stdout(their_output);
    // The background run gets a pipe for its standard error, because a caller that reads ours to
    // EOF would block until the release. This process copies the pipe, and later the holder reads
    // it.
    let (errors, theirs) = io::pipe()?;
    command.stdin(errors.try_clone()?).stderr(theirs);
    let signals = Signals::catch()?;
    // The holder learns of a loss and of a release by these signals, whatever the script ignores.
    [Signal::SIGTERM, DEADLINE_SIGNAL, RELEASE_SIGNAL]
        .into_iter()
        .try_for_each(|it| restore_for_children(it as i32))?;
    let relay = Relay::start(errors, io::stderr(), |_| {});
    let relay = relay.map_err(|error| Failure::no_thread(&error))?;
    let mut run = command.spawn().map_err(|error| Failure::cannot_start(BACKGROUND, &error))?;
    // Close the write ends of the pipes that `command` still owns, or EOF would never come.
    drop(command);
    let mut output = match read_output(output, &signals) {
        Ok(output) => output,
        // A signal ended the wait. Return its exit code, so that `hold` can make `eval` fail.
        Err(signal) => {
            let _ = kill(Pid::from_raw(run.id().cast_signed()), RELEASE_SIGNAL);
            // The background run may not outlive this process, as in a container.
            releases::wait_while(|| matches!(run.try_wait(), Ok(None)));
            return Ok(exit::of_signal(signal));
        }
    };
    if output.pop() == Some(END_MARK) {
        await_messages(&relay);
        let is_for_pid_one = shell == 1 || args.pid.is_none() && pid_one::reads_our_output();
        if is_for_pid_one && let Some(trap) = pid_one::trap() {
            // It comes first, because the last command decides whether `eval` succeeds.
            output = [trap.into_bytes(), output].concat();
        }
        if let Err(error) = io::stdout().write_all(&output) {
            // The shell cannot learn that it holds the lock, so release it.
            let _ = kill(Pid::from_raw(run.id().cast_signed()), RELEASE_SIGNAL);
            run.wait()?;
            return Err(error.into());
        }
        if io::stdout().is_terminal() {
            // The output went to a terminal instead of `eval`.
            let _ = writeln!(
                io::stderr(),
                "redismutex: the lock is held, but the shell has not read these lines. Release it with\n  \
                 redismutex release KEY --value REDISMUTEX_VALUE\n\
                 and write\n  \
                 eval \"$(redismutex hold KEY)\" || exit"
            );
        }
        return Ok(0);
    }
    let status = run.wait()?;
    match args.server.password_command {
        // A daemon that the command has started may keep the pipe open.
        Some(_) => await_messages(&relay),
        None => relay.join(),
    }
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(OTHER))
}

/// Waits until the messages of the acquisition are relayed. The exit would lose them, or leave them
/// in the pipe, where the holder would take them for the reason of a loss.
fn await_messages(relay: &Relay) {
    let began = Instant::now();
    while !relay.is_drained() && began.elapsed() < WRITE_TIMEOUT_AT_END {
        thread::sleep(RELAY_POLL_INTERVAL);
    }
}

/// Reads the holder's output up to its end mark, or returns the signal that came first.
fn read_output(mut out: PipeReader, signals: &Signals) -> Result<Vec<u8>, i32> {
    let mut output = Vec::new();
    let mut bytes = [0; 4096];
    while output.last() != Some(&END_MARK) {
        let is_readable = signals.wait(Some(out.as_fd()), None);
        if let Some(signal) = signals.first_pending() {
            return Err(signal);
        }
        // A read error needs no handling: the caller notices the missing end mark.
        match is_readable.then(|| out.read(&mut bytes)) {
            Some(Ok(count @ 1..)) => output.extend(&bytes[..count]),
            Some(_) => break,
            None => {}
        }
    }
    Ok(output)
}

/// Refuses to watch init, because losing the lock terminates the watched process's descendants.
///
/// If `hold` is a systemd service or an orphan, its parent is init or a service manager, in another
/// session. A shell that is PID 1 of a container shares our session, so it is accepted. Under
/// `docker exec` the parent is not visible (`shell` is 0). `is_named` is whether `--pid` was given.
fn check(shell: i32, is_named: bool) -> Result<(), Failure> {
    let is_ours = shell > 0 && session_id(shell) == session_id(0);
    if is_ours || is_named && shell != 1 {
        return Ok(());
    }
    Err(Failure::usage(match is_named {
        true => "--pid 1 is the whole system: use --pid 0 to hold the lock until it is released",
        false => {
            "no shell runs this command: use --pid PID, or --pid 0 to hold the lock until it is released"
        }
    }))
}

fn as_run(args: &HoldArgs, command: Vec<OsString>) -> RunArgs {
    RunArgs {
        key: args.key.clone(),
        command,
        share: args.share,
        busy: args.busy.clone(),
        expiry: args.expiry,
        max_hold: args.max_hold,
        kill_after: Some(KILL_AFTER + HOLDER_MARGIN),
        deadline_signal: Some(DEADLINE_SIGNAL as i32),
        quiet: args.quiet,
        verbose: args.verbose,
        label: args.label.clone().or_else(|| Some(crate::identity::label("hold".as_ref()))),
        server: args.server.clone(),
        ..RunArgs::default()
    }
}
