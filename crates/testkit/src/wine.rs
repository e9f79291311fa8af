//! Servers for a test program that runs under Wine.
//!
//! A Windows program cannot control a Linux process, so the launcher of `cargo xtask slow windows`
//! does that on its behalf. `xtask/src/windows/launcher.rs` describes the protocol.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use crate::host_path;

#[derive(Clone, Copy, Debug)]
#[allow(clippy::upper_case_acronyms, reason = "the names are those of `nix`")]
pub(crate) enum Signal {
    SIGSTOP,
    SIGCONT,
}

/// A process on the host, with the methods of [`std::process::Child`] that the testkit uses.
#[derive(Debug)]
pub(crate) struct Child {
    launcher: BufReader<TcpStream>,
    id: u32,
}

/// Starts the command's program on the host. Its output goes to the launcher's.
pub(crate) fn spawn(command: Command) -> io::Result<Child> {
    let address = std::env::var("REDISMUTEX_LAUNCHER").map_err(|_| {
        io::Error::other("on Windows, run the tests with `cargo xtask slow windows`")
    })?;
    let mut file = tempfile::NamedTempFile::new()?;
    writeln!(file, "{}", host_path(Path::new(command.get_program())))?;
    for arg in command.get_args() {
        writeln!(file, "{}", arg.display())?;
    }
    let mut child = Child { launcher: BufReader::new(TcpStream::connect(address)?), id: 0 };
    let reply = child.request(&file.path().file_name().unwrap_or_default().to_string_lossy())?;
    child.id = reply.parse().map_err(|_| io::Error::other(reply))?;
    Ok(child)
}

impl Child {
    pub(crate) fn id(&self) -> u32 {
        self.id
    }

    pub(crate) fn signal(&mut self, signal: Signal) -> io::Result<()> {
        self.request(&format!("{signal:?}")).map(drop)
    }

    pub(crate) fn kill(&mut self) -> io::Result<()> {
        self.request("SIGKILL").map(drop)
    }

    pub(crate) fn wait(&mut self) -> io::Result<String> {
        self.request("wait")
    }

    pub(crate) fn try_wait(&mut self) -> io::Result<Option<String>> {
        Ok(Some(self.request("status")?).filter(|status| !status.is_empty()))
    }

    fn request(&mut self, line: &str) -> io::Result<String> {
        self.launcher.get_mut().write_all(format!("{line}\n").as_bytes())?;
        (&mut self.launcher).lines().next().ok_or(io::ErrorKind::UnexpectedEof)?
    }
}
