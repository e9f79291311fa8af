//! Warns of a string for `-c` that /bin/sh would start in the background, where it has no lock.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Stdio};

/// Runs the string of `-c`. It is not `$SHELL`, so that a line means the same for every user.
pub(crate) const SHELL: &str = "/bin/sh";

pub(crate) fn warning(line: &OsStr) -> Option<String> {
    (redirects_both(line.as_bytes()) && shell_lacks_redirection()).then(|| {
        format!(
            "-c uses {SHELL}, which lacks `&>` and so starts the job in the background, without \
             the lock: write `> FILE 2>&1`, or `-- bash -c STR`"
        )
    })
}

/// Whether `line` has `&>` as an operator. In quotes it may be meant for another shell.
fn redirects_both(line: &[u8]) -> bool {
    let mut bytes = line.iter().copied().peekable();
    let mut quote = None;
    let mut starts_word = true;
    while let Some(byte) = bytes.next() {
        match (quote, byte) {
            (Some(open), _) if byte == open => quote = None,
            (None | Some(b'"'), b'\\') => _ = bytes.next(),
            (None, b'\'' | b'"') => quote = Some(byte),
            (None, b'#') if starts_word => while bytes.next_if(|it| *it != b'\n').is_some() {},
            (None, b'&') if bytes.peek() == Some(&b'>') => return true,
            (None, b'&') => _ = bytes.next_if_eq(&b'&'),
            _ => {}
        }
        starts_word = byte.is_ascii_whitespace();
    }
    false
}

/// Asks the shell, because /bin/sh may be dash, bash, or a busybox with or without `&>`.
fn shell_lacks_redirection() -> bool {
    let mut command = Command::new(SHELL);
    command.args(["-c", "echo lacks &>/dev/null; wait"]).env_clear();
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let Ok(mut shell) = command.spawn() else { return false };
    let printed = shell.stdout.take().and_then(|it| io::read_to_string(it).ok());
    // This fails if our caller ignores SIGCHLD, and so would `Command::output`.
    let _ = shell.wait();
    printed.is_some_and(|it| !it.is_empty())
}
