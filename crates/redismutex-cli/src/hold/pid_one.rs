//! Stops a script that is PID 1 of a container, where the kernel drops every signal that has no
//! handler, even SIGKILL. Such a script would go on to its next step after a loss.

use super::script;
use super::steps::is_interactive;
use crate::process::{Process, has_procfs};
use crate::signals::is_in_mask;
use nix::libc::SIGTERM;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;

/// Tells the script's trap of a loss. A trap for SIGTERM would change what `docker stop` does, even
/// if it did nothing, because it interrupts `wait` and `read`. Nobody else sends this signal.
const LOSS_SIGNAL: Signal = Signal::SIGVTALRM;
/// The programs that have the `trap` of POSIX.
const SHELLS: [&str; 8] = ["sh", "ash", "bash", "busybox", "dash", "ksh", "mksh", "zsh"];

pub(super) const RUNS_ON: &str = "PID 1 ignores SIGTERM, so it keeps running without the lock; \
    hint: start the job with `redismutex run`, or the container with --init";

/// Whether the shell is a script at PID 1 without a SIGTERM handler: the kernel drops the signal.
pub(super) fn is_immune_to_sigterm(shell: Process) -> bool {
    shell.pid() == 1 && !is_in_mask(1, "SigCgt:", SIGTERM) && !is_interactive(shell)
}

/// The shell code that PID 1 has to evaluate so that [`end_script`] works, if it needs any.
pub(super) fn trap() -> Option<String> {
    (needs_trap() && !has_trap()).then(|| script::exit_on(LOSS_SIGNAL))
}

/// Makes PID 1 exit before its next step. Returns `false` if it has no trap, as after `exec`.
pub(super) fn end_script() -> bool {
    needs_trap() && has_trap() && kill(Pid::from_raw(1), LOSS_SIGNAL).is_ok()
}

/// Whether PID 1 has the pipe of our standard output, as in `$(timeout 5 redismutex hold KEY)`.
pub(super) fn reads_our_output() -> bool {
    // A host's init has many descriptors, and needs no trap.
    if !needs_trap() {
        return false;
    }
    let Ok(ours) = fs::read_link("/proc/self/fd/1") else { return false };
    let Ok(descriptors) = fs::read_dir("/proc/1/fd") else { return false };
    let is_ours = |path: &std::path::Path| fs::read_link(path).is_ok_and(|it| it == ours);
    let is_inherited = is_ours("/proc/1/fd/1".as_ref());
    !is_inherited && descriptors.flatten().any(|it| is_ours(&it.path()))
}

/// A script with a trap of its own for SIGTERM, even an empty one, decides for itself.
fn needs_trap() -> bool {
    has_procfs()
        && takes_trap()
        && Process::of(1).is_some_and(is_immune_to_sigterm)
        && !is_in_mask(1, "SigIgn:", SIGTERM)
}

fn has_trap() -> bool {
    is_in_mask(1, "SigCgt:", LOSS_SIGNAL as i32)
}

/// Whether PID 1 is a shell whose script behaves the same with a trap.
fn takes_trap() -> bool {
    let program = fs::read_link("/proc/1/exe").unwrap_or_default();
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    // The name may have a suffix, as in `ksh93` and `bash-static`.
    let name = name.split(|it: char| !it.is_alphabetic()).next().unwrap_or_default();
    // Without a trap, all but Debian's dash `exec` the last command of `-c`. That command may rely
    // on being PID 1, which alone gets the SIGTERM of `docker stop`.
    SHELLS.contains(&name) && (name == "dash" || !has_command_string())
}

/// Whether PID 1 has the option `-c`, also as in `-ec` or after `-o pipefail`.
fn has_command_string() -> bool {
    let line = fs::read("/proc/1/cmdline").unwrap_or_default();
    let mut args = line.split(|byte| *byte == 0).skip(1);
    while let Some(arg) = args.next() {
        match arg {
            // BusyBox takes the shell's name first.
            b"sh" | b"ash" | [b'-', b'-', ..] => {}
            [b'-', letters @ ..] if letters.contains(&b'c') => return true,
            [b'-' | b'+', .., b'o' | b'O'] => _ = args.next(),
            [b'-' | b'+', ..] => {}
            // The remaining arguments are those of a script file.
            _ => break,
        }
    }
    false
}
