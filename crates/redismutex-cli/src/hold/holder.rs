//! The holder: the process that `hold` runs under the lock in the background. It prints the
//! variables, watches the shell, and terminates the shell if the lock is lost.

use super::attach::{self, SharedShells, WatchedShells};
use super::backup::BackupProcess;
use super::protocol::{END_MARK, HOLDER_NAME, HOLDERS, RELEASE_SIGNAL};
use super::script;
use super::shell::{SHELL_POLL_INTERVAL, Shell, is_running};
use super::terminate::terminate_all;
use crate::env::{self, VALUE};
use crate::exit::Failure;
use crate::process::{has_procfs, linux, ps};
use crate::signals::Signals;
use nix::libc::SIGTERM;
use redismutex_core::sync::lock;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

const VARIABLES: [&str; 6] = [env::KEY, VALUE, env::FENCE, env::FENCES, env::EXPIRES_AT, env::HELD];
/// If the parent of `hold` exits, the lock is kept this long for a shell to run `__attach`.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `__holder`, with the arguments of [`hold`].
pub(super) fn run(shell: i32, may_attach: bool) -> Result<(), Failure> {
    linux::set_name(HOLDER_NAME);
    let watched = Arc::default();
    let outcome = hold(shell, may_attach, &watched);
    // Drop the backup explicitly, because the accepting thread keeps `watched` alive.
    let backup = lock(&watched).backup.take();
    drop(backup);
    outcome
}

/// Runs until the lock is released or the process with PID `shell` (0 for none) exits. With
/// `may_attach`, that PID is just the parent of `hold`, and the real shell connects later.
fn hold(shell: i32, may_attach: bool, watched: &Arc<SharedShells>) -> Result<(), Failure> {
    let signals = Signals::catch_all()?;
    let shells = Vec::from_iter((shell > 0).then(|| Shell::of(shell)).flatten());
    let backup = (shell > 0).then(BackupProcess::start).transpose()?;
    *lock(watched) = WatchedShells { shells, backup, ..WatchedShells::default() };
    lock(watched).back_up();
    if shell > 0 {
        // The first listing shows `hold` itself, so no older `&` job is taken for a step.
        ps::watch().map_err(|error| Failure::no_thread(&error))?;
    }
    let mut code = Vec::new();
    for name in VARIABLES {
        code.extend(script::export(name, std::env::var_os(name).unwrap_or_default().as_bytes()));
    }
    if !has_procfs() {
        code.extend(script::export(HOLDERS, holders().as_bytes()));
    }
    if may_attach {
        let socket = attach::listen(watched.clone()).map_err(|error| Failure::no_thread(&error))?;
        code.extend(script::attach(&std::env::current_exe()?, &socket));
    }
    code.push(END_MARK);
    io::stdout().write_all(&code)?;
    io::stdout().flush()?;
    let began = Instant::now();
    loop {
        let pending = signals.pending();
        let mut watched = lock(watched);
        let is_awaited = may_attach && !watched.is_attached && began.elapsed() < ATTACH_TIMEOUT;
        let is_released = pending.contains(&(RELEASE_SIGNAL as i32));
        let is_lost = pending.contains(&SIGTERM) && !is_released;
        // `is_lost` is tested first: `is_running` may search /proc, which would delay the signals.
        watched.is_closed = is_lost
            || is_released
            || shell > 0 && !is_awaited && !watched.shells.iter_mut().any(is_running);
        if watched.is_closed {
            if is_lost {
                // Rename the process, so that `redismutex release` in a trap does not wait for it.
                linux::set_name(c"lock-lost");
                terminate_all(&watched.shells, &signals, pending);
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

/// The inherited value of `HOLDERS`, with this holder appended.
fn holders() -> OsString {
    let mut all = std::env::var_os(HOLDERS).unwrap_or_default();
    all.push(" ");
    all.push(std::env::var_os(VALUE).unwrap_or_default());
    all.push(format!(":{}", std::process::id()));
    all
}
