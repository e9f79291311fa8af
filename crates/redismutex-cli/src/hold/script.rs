//! The shell code that `hold` prints. Except for the trap, it means the same in sh, bash, zsh and
//! fish.

use super::protocol::{ATTACH, SOCKET};
use crate::exit::LOST;
use crate::message::{LOST_PREFIX, PROGRAM_PREFIX};
use nix::sys::signal::Signal;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

pub(super) fn export(name: &str, value: &[u8]) -> Vec<u8> {
    [b"export ", name.as_bytes(), b"=", &quote(value), b"\n"].concat()
}

/// The last line of the output, which runs `__attach` so that the holder learns the PID of the
/// shell.
///
/// It begins with `export` so that it also works in an unquoted `eval $(…)`, which joins the lines.
/// `&& true` keeps a shell from replacing itself with the command.
pub(super) fn attach(program: &Path, socket: &str) -> Vec<u8> {
    let socket = quote(socket.as_bytes());
    let program = quote(program.as_os_str().as_bytes());
    let name = SOCKET.as_bytes();
    let attach = ATTACH.as_bytes();
    [b"export ", name, b"=", &socket, b"; ", &program, b" ", attach, b" && true\n"].concat()
}

/// A trap that ends the script as after a loss.
///
/// It prints a line itself, because the exit of PID 1 may kill the holder before that has written
/// the reason. The final `;` is for an unquoted `eval $(…)`.
pub(super) fn exit_on(signal: Signal) -> String {
    let name = signal.as_str().trim_start_matches("SIG");
    let message = format!("{PROGRAM_PREFIX}{LOST_PREFIX}, so the script ends");
    format!("trap 'echo \"{message}\" >&2; exit {LOST}' {name};\n")
}

/// Quotes for the shell. A backslash goes outside the quotes, since fish interprets it inside.
fn quote(value: &[u8]) -> Vec<u8> {
    let mut quoted = vec![b'\''];
    for &byte in value {
        match byte {
            b'\'' | b'\\' => quoted.extend([b'\'', b'\\', byte, b'\'']),
            _ => quoted.push(byte),
        }
    }
    quoted.push(b'\'');
    quoted
}
