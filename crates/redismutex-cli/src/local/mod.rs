//! The private server of `--local`: one for all processes of this user, found or started.
//!
//! Knows where it lives and that there is never more than one. Must not know what it is used for.

mod start;
mod stop;
mod strays;

#[cfg(target_os = "linux")]
pub(crate) use start::close_inherited;
pub(crate) use start::step;

use crate::args::{LocalAction, LocalArgs};
use crate::exit::{BUSY, Failure, OTHER, UNAVAILABLE};
use nix::fcntl::{Flock, FlockArg};
use nix::unistd::Uid;
use redismutex_core::private_server::{LOCK, LOG, SOCKET, VARIABLE, directory, former_directories};
use std::fs::{DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::net::{SocketAddr, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::{Duration, Instant};

/// Longest time for a server to begin or to end; either takes some 10 ms.
const START_STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The URL of the private server, which runs when this returns.
pub(crate) fn ensure() -> Result<String, Failure> {
    let home = home()?;
    let socket = home.join(SOCKET);
    fits(&socket)?;
    static CHECKED: Once = Once::new();
    CHECKED.call_once(|| warn_of_former_servers(&home));
    if !answers(&socket) {
        // The process that has the file lock starts the server; the next one finds it running.
        let _alone = alone(&home)?;
        if !answers(&socket) {
            strays::refuse(&home)?;
            start::start(&home)?;
            until(|| answers(&socket)).ok_or_else(|| {
                let log = home.join(LOG);
                unusable(format!("the private server does not start: see {}", log.display()))
            })?;
        }
    }
    Ok(url(&socket))
}

fn warn_of_former_servers(home: &Path) {
    let [runtime_dir, temp_dir] = ["XDG_RUNTIME_DIR", "TMPDIR"].map(std::env::var_os);
    for former in former_directories(runtime_dir, temp_dir, Uid::current().as_raw()) {
        if former.canonicalize().ok() != home.canonicalize().ok() && answers(&former.join(SOCKET)) {
            let former = former.display();
            warn(&format!(
                "the private server of an earlier release runs in {former}, and its locks do not \
                 exclude ours. Set {VARIABLE}={former} to share it; with that, `redismutex local \
                 stop` ends it"
            ));
        }
    }
}

/// Prints a warning on standard error, unless that is closed.
pub(crate) fn warn(message: &str) {
    let _ = writeln!(io::stderr(), "redismutex: warning: {message}");
}

/// `redismutex local`.
pub(crate) fn run(args: &LocalArgs) -> Result<u8, Failure> {
    let home = home()?;
    let socket = home.join(SOCKET);
    match args.action {
        LocalAction::Start => say(&ensure()?),
        LocalAction::Status if answers(&socket) => say(&url(&socket)),
        LocalAction::Status => {
            let message = "no private server runs: `redismutex local start` starts it";
            return Err(Failure::new(BUSY, message));
        }
        LocalAction::Stop => return stop::stop(&home, &socket, args.force),
    }
    Ok(0)
}

fn say(line: &str) {
    // Nobody reads it: then nobody misses it.
    let _ = writeln!(io::stdout(), "{line}");
}

fn url(socket: &Path) -> String {
    // What would end a path in a URL.
    let path = socket.display().to_string();
    let path = path.replace('%', "%25").replace('?', "%3F").replace('#', "%23");
    format!("redis+unix://{path}")
}

/// A server that is started in its directory takes any; who connects needs the whole path.
fn fits(socket: &Path) -> Result<(), Failure> {
    let fits = SocketAddr::from_pathname(socket).map(drop);
    fits.map_err(|error| {
        let shown = socket.display();
        let message =
            format!("{shown} cannot be a socket: {error}; set {VARIABLE} to a shorter name");
        Failure::new(OTHER, message)
    })
}

/// Whether a server is there and ready: one that still loads or already ends lets itself be
/// connected to.
fn answers(socket: &Path) -> bool {
    let ask = || -> io::Result<bool> {
        let mut server = UnixStream::connect(socket)?;
        server.set_read_timeout(Some(Duration::from_secs(1)))?;
        server.write_all(b"PING\r\n")?;
        let mut answer = [0; 5];
        server.read_exact(&mut answer)?;
        Ok(&answer == b"+PONG")
    };
    ask().unwrap_or(false)
}

fn until(mut done: impl FnMut() -> bool) -> Option<()> {
    let end = Instant::now() + START_STOP_TIMEOUT;
    while !done() {
        if Instant::now() > end {
            return None;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Some(())
}

/// The directory of the server, ours alone.
fn home() -> Result<PathBuf, Failure> {
    let home = directory(std::env::var_os(VARIABLE), Uid::current().as_raw());
    // Its clients may be elsewhere.
    let home = std::path::absolute(&home).map_err(|error| of_file(&home, &error))?;
    let made = DirBuilder::new().mode(0o700).create(&home);
    if let Err(error) = made.or_else(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Ok(()),
        _ => Err(error),
    }) {
        return Err(of_file(&home, &error));
    }
    // In a directory that others can write to, others can have been first.
    let found = home.symlink_metadata().map_err(|error| of_file(&home, &error))?;
    let is_ours =
        found.is_dir() && found.uid() == Uid::current().as_raw() && found.mode() & 0o077 == 0;
    if !is_ours {
        let message =
            format!("{} is open to others: give it mode 700, or delete it", home.display());
        return Err(Failure::new(OTHER, message));
    }
    Ok(home)
}

/// Keeps other processes from starting or stopping the server for as long as it lives.
fn alone(home: &Path) -> Result<Flock<File>, Failure> {
    let path = home.join(LOCK);
    let failed = |error: io::Error| of_file(&path, &error);
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    Flock::lock(file.map_err(failed)?, FlockArg::LockExclusive)
        .map_err(|(_, error)| failed(error.into()))
}

fn of_file(path: &Path, error: &io::Error) -> Failure {
    Failure::new(OTHER, format!("{}: {error}", path.display()))
}

fn unusable(message: String) -> Failure {
    Failure::new(UNAVAILABLE, message)
}
