//! The private server of `redismutex --local` and Python's `local_server()`: one for each user.
//!
//! Two servers must never run in one directory, because each would grant the same locks.

mod install_hint;
mod launch;
mod orphans;
mod server_log;
mod service;

#[cfg(feature = "testing")]
pub(crate) use launch::arguments;
pub use launch::{Launch, program_on_path};
pub use orphans::server_pids;

use crate::Value;
use crate::blocking::RedisMutex;
pub(crate) use crate::net::config::private_server::SOCKET_FILE;
use crate::net::config::private_server::{self, DIRECTORY_VARIABLE};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::unistd::Uid;
use std::fs::{DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::net::{SocketAddr, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The process that starts or stops the server holds a `flock` on this file.
const LOCK_FILE: &str = "lock";
pub(crate) const LOG_FILE: &str = "server.log";
/// The prefix of the keys that redismutex keeps beside a lock, such as its queue.
const COMPANION_PREFIX: &[u8] = b"redismutex:";
const PING_TIMEOUT: Duration = Duration::from_secs(1);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Starting and stopping usually take about 10 ms each.
pub(crate) const START_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The parts that differ between the command line and the Python package.
pub trait Frontend {
    /// The command or call that stops the server even if locks are held, for messages.
    const FORCE_STOP: &str;

    /// Starts the server in a new session, without this process's descriptors and resource limits,
    /// and not as a child of this process. Returns whether the launcher exited with success.
    fn launch(&self, launch: &Launch<'_>) -> io::Result<bool>;

    /// Sleeps between polls. Python lets signal handlers and other greenlets run here.
    fn sleep(&self, duration: Duration) -> io::Result<()> {
        std::thread::sleep(duration);
        Ok(())
    }

    /// Runs blocking socket I/O. Python releases the GIL here.
    fn blocking<T: Send>(&self, io: impl FnOnce() -> T + Send) -> T {
        io()
    }
}

/// Why the private server cannot be started or stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory is unsuitable.
    #[error("{0}")]
    Directory(String),
    /// No server is installed.
    #[error("there is no valkey-server or redis-server on the PATH: {}", install_hint::remedy())]
    NoProgram,
    /// The server does not start, answer or stop.
    #[error("{0}")]
    Unavailable(String),
    /// A file operation or the [`Frontend`] failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The result of [`LocalServer::stop`].
#[derive(Debug)]
pub enum StopOutcome {
    /// The server has exited.
    Stopped,
    /// There was no server to stop.
    NotRunning,
    /// The server keeps running, because these locks are held.
    InUse(Vec<String>),
}

/// The directory of a private server, which may or may not be running.
pub struct LocalServer<F> {
    frontend: F,
    directory: PathBuf,
}

impl<F: Frontend> LocalServer<F> {
    /// Opens the user's directory, and creates it if needed. The default is below `/tmp`, which is
    /// the same for a shell, a cron job and a service, and survives a logout.
    pub fn open(frontend: F) -> Result<Self, Error> {
        let directory = private_server::directory();
        // Make the path absolute, because clients may have another working directory.
        let directory = std::path::absolute(&directory).map_err(with_path(&directory))?;
        match DirBuilder::new().mode(0o700).create(&directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created.map_err(with_path(&directory))?,
        }
        // Check owner and mode, because another user may have created the directory first.
        let found = directory.symlink_metadata().map_err(with_path(&directory))?;
        if !found.is_dir() || found.uid() != Uid::current().as_raw() || found.mode() & 0o077 != 0 {
            return Err(Error::Directory(format!(
                "{} must be a directory that only this user can enter: give it mode 700, or \
                 delete it",
                directory.display()
            )));
        }
        Ok(Self { frontend, directory })
    }

    /// The path of the server's unix socket.
    pub fn socket(&self) -> PathBuf {
        self.directory.join(SOCKET_FILE)
    }

    /// The server's URL.
    pub fn url(&self) -> String {
        url(&self.socket())
    }

    /// Whether the server answers `PING`.
    pub fn is_ready(&self) -> bool {
        let socket = self.socket();
        self.frontend.blocking(|| ping(&socket))
    }

    /// Starts the server unless it is running, and waits until it is ready.
    ///
    /// Returns a warning if this call has started a server that may end with the caller's service.
    pub fn ensure_running(&self) -> Result<Option<String>, Error> {
        // Check the length of the path that clients use. The server may bind a shorter one.
        if let Err(error) = SocketAddr::from_pathname(self.socket()) {
            return Err(Error::Directory(format!(
                "{} cannot be a socket: {error}; set {DIRECTORY_VARIABLE} to a shorter name",
                self.socket().display()
            )));
        }
        if self.is_ready() {
            return Ok(None);
        }
        let _lock = self.lock_directory()?;
        if self.is_ready() {
            return Ok(None);
        }
        orphans::refuse(&self.frontend, &self.directory)?;
        let log_path = self.directory.join(LOG_FILE);
        let log = server_log::create(&log_path).map_err(with_path(&log_path))?;
        let cgroup = launch::start(&self.frontend, &self.directory, &log)?;
        // Only the server may keep the log's lock, and no child that is forked meanwhile.
        drop(log);
        self.wait_until_ready()?;
        Ok(match cgroup {
            launch::Cgroup::Own => None,
            launch::Cgroup::Inherited => service::warning(),
        })
    }

    /// Waits for a server that has just been started.
    fn wait_until_ready(&self) -> Result<(), Error> {
        if poll_until(&self.frontend, START_STOP_TIMEOUT, || self.is_ready())? {
            return Ok(());
        }
        let log = self.directory.join(LOG_FILE);
        Err(Error::Unavailable(format!("the private server does not start: see {}", log.display())))
    }

    /// Stops the server. With `force`, even if locks are held or the server does not answer.
    pub fn stop(&self, force: bool) -> Result<StopOutcome, Error> {
        let _lock = self.lock_directory()?;
        let has_stopped = if self.is_ready() {
            let held = if force { Vec::new() } else { self.held_locks()? };
            if !held.is_empty() {
                return Ok(StopOutcome::InUse(held));
            }
            let server = UnixStream::connect(self.socket());
            server.and_then(|mut it| it.write_all(b"SHUTDOWN NOSAVE\r\n")).map_err(unavailable)?;
            poll_until(&self.frontend, START_STOP_TIMEOUT, || !self.is_ready())?
        } else if force && orphans::kill_all(&self.directory) {
            let is_gone = || !orphans::is_running(&self.directory);
            poll_until(&self.frontend, START_STOP_TIMEOUT, is_gone)?
        } else {
            orphans::refuse(&self.frontend, &self.directory)?;
            return Ok(StopOutcome::NotRunning);
        };
        let timed_out = || unavailable("the private server does not stop");
        has_stopped.then_some(StopOutcome::Stopped).ok_or_else(timed_out)
    }

    fn held_locks(&self) -> Result<Vec<String>, Error> {
        let url = self.url();
        let list_keys = || {
            let servers = RedisMutex::builder(url).connect()?.servers()?;
            // `KEYS` is cheap here, because a private server has few keys.
            servers.first().map_or(Ok(Value::Nil), |server| server.command(&["KEYS", "*"]))
        };
        let Value::List(keys) = self.frontend.blocking(list_keys).map_err(unavailable)? else {
            return Ok(Vec::new());
        };
        let lock_name = |key| match key {
            Value::Bytes(key) if !key.starts_with(COMPANION_PREFIX) => {
                Some(String::from_utf8_lossy(&key).into_owned())
            }
            _ => None,
        };
        Ok(keys.into_iter().filter_map(lock_name).collect())
    }

    /// Keeps other processes from starting or stopping the server. Polls, because a blocking
    /// `flock` would deadlock if another greenlet of this thread held the lock.
    fn lock_directory(&self) -> io::Result<Flock<File>> {
        let path = self.directory.join(LOCK_FILE);
        let mut file = File::create(&path).map_err(with_path(&path))?;
        loop {
            match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                Ok(lock) => return Ok(lock),
                Err((unlocked, Errno::EWOULDBLOCK)) => file = unlocked,
                Err((_, error)) => return Err(with_path(&path)(error.into())),
            }
            self.frontend.sleep(POLL_INTERVAL)?;
        }
    }
}

pub(crate) fn url(socket: &Path) -> String {
    let path = socket.display().to_string();
    let path = path.replace('%', "%25").replace('?', "%3F").replace('#', "%23");
    format!("redis+unix://{path}")
}

/// Sends `PING`, because a server also accepts connections while it loads or shuts down.
pub(crate) fn ping(socket: &Path) -> bool {
    let ping = || -> io::Result<bool> {
        let mut server = UnixStream::connect(socket)?;
        server.set_read_timeout(Some(PING_TIMEOUT))?;
        server.write_all(b"PING\r\n")?;
        let mut reply = [0; 5];
        server.read_exact(&mut reply)?;
        Ok(&reply == b"+PONG")
    };
    ping().unwrap_or(false)
}

/// Returns whether `is_done` became true within `timeout`.
fn poll_until(
    frontend: &impl Frontend,
    timeout: Duration,
    mut is_done: impl FnMut() -> bool,
) -> io::Result<bool> {
    let deadline = Instant::now() + timeout;
    while !is_done() {
        if Instant::now() > deadline {
            return Ok(false);
        }
        frontend.sleep(POLL_INTERVAL)?;
    }
    Ok(true)
}

fn path_variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

pub(crate) fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn unavailable(cause: impl ToString) -> Error {
    Error::Unavailable(cause.to_string())
}
