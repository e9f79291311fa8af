//! Refuses a string for `-c` that /bin/sh would start in the background, where it has no lock.

use crate::exit::Failure;
use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Stdio};

/// Runs the string of `-c`. It is not `$SHELL`, so that a line means the same for every user.
pub(crate) const SHELL: &str = "/bin/sh";

pub(crate) fn check(line: &OsStr) -> Result<(), Failure> {
    match redirects_both(line.as_bytes()) && shell_lacks_redirection() {
        true => Err(Failure::usage(format!(
            "-c uses {SHELL}, which lacks `&>` and would start the job in the background, without \
             the lock, so the command did not run; hint: write `> FILE 2>&1`, or `-- bash -c STR`"
        ))),
        false => Ok(()),
    }
}

/// Whether `line` has `&>` as an operator. In quotes or in a here-document it may be meant for
/// another shell. The shell's own parser decides: `&|>` is a syntax error only as an operator.
fn redirects_both(line: &[u8]) -> bool {
    let mut broken = Vec::new();
    for byte in line {
        if *byte == b'>' && broken.ends_with(b"&") && !broken.ends_with(b"&&") {
            broken.push(b'|');
        }
        broken.push(*byte);
    }
    broken != line && has_syntax_error(&broken) && !has_syntax_error(line)
}

/// The script is passed as standard input, because some versions of dash ignore `-n` with `-c`.
fn has_syntax_error(script: &[u8]) -> bool {
    shell_prints(&["-n"], script)
}

/// Asks the shell, because /bin/sh may be dash, bash, or a busybox with or without `&>`.
fn shell_lacks_redirection() -> bool {
    shell_prints(&[], b"echo lacks >&2 &>/dev/null; wait")
}

/// Whether the shell writes to standard error when it is given `script`.
fn shell_prints(options: &[&str], script: &[u8]) -> bool {
    let mut command = Command::new(SHELL);
    command.args(options).env_clear();
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let Ok(mut shell) = command.spawn() else { return false };
    // The shell stops reading at a syntax error.
    let _ = shell.stdin.take().map(|mut input| input.write_all(script));
    let has_printed = shell.stderr.take().is_some_and(|mut it| it.read_exact(&mut [0]).is_ok());
    // This fails if our caller ignores SIGCHLD, so the exit status cannot serve as the answer.
    let _ = shell.wait();
    has_printed
}
