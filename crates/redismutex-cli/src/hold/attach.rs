//! Tells the holder (the background process of `hold`) which shell evaluates the output of `hold`.
//!
//! If `hold` runs under `timeout`, `sudo` or a wrapper script, its parent is not that shell, and
//! the process tree does not show which ancestor is. So the output ends with a command that
//! connects to the holder. The parent of that command is the shell, and the holder watches it.

use super::backup::BackupProcess;
use super::notice;
use super::protocol::{ACCEPTED, SOCKET};
use super::shell::Shell;
use crate::env::VALUE;
use crate::exit::{Failure, LOST};
use crate::process::{parent_id, session_id};
use crate::{fd_passing, report, unstoppable};
use redismutex_core::sync::{Mutex, lock, rank};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const LONGEST_REQUEST: usize = 256;

/// The shells for which the holder keeps the lock, and which it terminates if the lock is lost.
#[derive(Default)]
pub(super) struct WatchedShells {
    pub(super) shells: Vec<Shell>,
    /// The process that terminates `shells` if the holder is killed. `None` after a normal exit.
    pub(super) backup: Option<BackupProcess>,
    /// Whether a shell has evaluated the output of `hold`.
    pub(super) is_attached: bool,
    /// Whether the holder is exiting, after which no shell may attach.
    pub(super) is_closed: bool,
}

/// The holder lists and signals processes under this mutex, so that no shell attaches meanwhile.
pub(super) type SharedShells = Mutex<WatchedShells, { rank::FRONT_END }>;

impl WatchedShells {
    pub(super) fn back_up(&mut self) {
        if let Some(backup) = &mut self.backup {
            backup.watch(&self.shells);
        }
    }
}

/// Accepts shells on a thread of its own. Returns the name of the socket.
pub(super) fn listen(watched: Arc<SharedShells>) -> io::Result<String> {
    let random = crate::identity::token().ok_or_else(|| io::Error::other("no random numbers"))?;
    let name = format!("redismutex-hold-{random}");
    let listener = UnixListener::bind_addr(&address(&name)?)?;
    std::thread::Builder::new().name("attach".into()).spawn(move || {
        crate::signals::block_uncommon();
        for stream in listener.incoming().map_while(Result::ok) {
            // If the peer is refused, it prints the error itself.
            let _ = accept(&stream, &watched);
        }
    })?;
    Ok(name)
}

fn accept(mut stream: &UnixStream, watched: &SharedShells) -> Option<()> {
    let until = Instant::now() + REQUEST_TIMEOUT;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).ok()?;
    let errors = fd_passing::receive(stream).ok()?;
    let request = read_request(stream, until)?;
    let (token, claimed_parent) = request.rsplit_once(' ')?;
    // Any user can connect to an abstract socket, so the peer must know the owner token.
    (token == std::env::var(VALUE).ok()?).then_some(())?;
    let peer = peer(stream)?;
    // A parent in another session is init, and losing the lock would kill all its descendants.
    let shares_session = |parent: &i32| *parent > 0 && session_id(*parent) == session_id(peer);
    // The peer's own word is for a /proc that hides it. In another PID namespace it would be wrong.
    let parent = parent_id(peer).or(claimed_parent.parse().ok());
    let mut shell = Shell::of(parent.filter(shares_session)?)?;
    // Kept only as a last resort: a reader of it sees no end even if the shell closes it.
    shell.errors = match errors {
        Some(errors) if notice::reopen_errors(shell.process).is_none() => Some(File::from(errors)),
        _ => None,
    };
    let warning = unstoppable::of_shell(shell.process.pid()).unwrap_or_default();
    let mut watched = lock(watched);
    if watched.is_closed {
        return None;
    }
    if !watched.is_attached {
        // The process watched so far may be just a wrapper of `hold`, so drop it if it has exited.
        watched.shells.retain(|it| it.is_alive());
    }
    match watched.shells.iter_mut().find(|it| it.process.pid() == shell.process.pid()) {
        Some(known) => known.errors = shell.errors,
        None => watched.shells.push(shell),
    }
    watched.back_up();
    watched.is_attached = true;
    stream.write_all(format!("{ACCEPTED}{warning}").as_bytes()).ok()
}

/// Reads one line. `until` limits all of it, because other shells wait while a slow peer is read.
fn read_request(mut stream: &UnixStream, until: Instant) -> Option<String> {
    let mut request = Vec::new();
    while request.len() < LONGEST_REQUEST {
        let mut byte = [0];
        stream.set_read_timeout(Some(until.checked_duration_since(Instant::now())?)).ok()?;
        stream.read_exact(&mut byte).ok()?;
        if byte == *b"\n" {
            return String::from_utf8(request).ok();
        }
        request.extend(byte);
    }
    None
}

/// Runs `__attach`: asks the holder process to keep the lock for our parent, which is the shell.
pub(super) fn attach() -> Result<(), Failure> {
    let ask = || {
        let variable = |name| std::env::var(name).unwrap_or_default();
        let mut stream = UnixStream::connect_addr(&address(&variable(SOCKET))?)?;
        fd_passing::send(&stream, io::stderr())?;
        let shell = std::os::unix::process::parent_id();
        stream.write_all(format!("{} {shell}\n", variable(VALUE)).as_bytes())?;
        io::read_to_string(stream)
    };
    if let Some(warning) = ask().unwrap_or_default().strip_prefix(ACCEPTED) {
        if !warning.is_empty() {
            report::warn(warning, false);
        }
        return Ok(());
    }
    Err(Failure::new(
        LOST,
        "this shell does not hold the lock: it was lost or released before the output of `hold` \
         was evaluated. Evaluate it at once and on the same host, or use `hold --pid $$`",
    ))
}

#[cfg(has_linux_calls)]
fn address(name: &str) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;
    SocketAddr::from_abstract_name(name)
}

#[cfg(has_linux_calls)]
fn peer(stream: &UnixStream) -> Option<i32> {
    let peer = rustix::net::sockopt::socket_peercred(stream).ok()?;
    Some(peer.pid.as_raw_nonzero().get())
}

/// A stub, because on other systems `hold` requires `--pid`, and then no shell attaches.
#[cfg(not(has_linux_calls))]
fn address(_: &str) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(has_linux_calls))]
fn peer(_: &UnixStream) -> Option<i32> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_that_trickles_in_does_not_renew_its_timeout() {
        const GAP: Duration = Duration::from_millis(10);
        let (ours, mut peer) = UnixStream::pair().unwrap();
        let until = Instant::now() + 10 * GAP;
        std::thread::spawn(move || {
            for byte in b"a request that takes too long\n" {
                std::thread::sleep(GAP);
                let _ = peer.write_all(&[*byte]);
            }
        });
        assert_eq!(read_request(&ours, until), None);
    }
}
