//! A private server for the tests of an application.

use crate::runtime::token::new_token;
use crate::sys::process::OwnerProcess;
use crate::unstable::local::{self, SOCKET_FILE, program_on_path};
use nix::unistd::{AccessFlags, access};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

/// Runs the server until standard input has a line or is closed, then deletes the directory `$0`.
/// `Drop` alone would not do, because it does not run for a `static` or in a killed process.
const SUPERVISOR: &str = r#"
exec 3<&0
"$@" & server=$!
{ read -r line <&3; kill -9 $server; } &
wait $server
kill $! 2>/dev/null
wait
command -p rm -rf "$0"
"#;

/// A real, empty server for one test, on a Unix socket of its own. Dropping it stops the server.
///
/// It needs the feature `testing`, and `valkey-server` or `redis-server` on the `PATH`. The server
/// also ends with this process, even if that is killed, so a `TestServer` may live in a `static`.
///
/// ```no_run
/// use redismutex::{RedisMutex, TestServer};
///
/// # async fn test() -> Result<(), Box<dyn std::error::Error>> {
/// let server = TestServer::start()?;
/// let mutex = RedisMutex::connect(server.url()).await?;
/// let _guard = mutex.acquire("import").await?;
/// assert!(mutex.try_acquire("import").await?.is_none());
/// # Ok(())
/// # }
/// ```
///
/// # Paused time
///
/// Leases and `block_time` follow real time, so `tokio::time::advance` ends neither. To test a
/// loss, call [`release_by_force`](crate::RedisMutex::release_by_force) with a short `expiry`.
///
/// With `#[tokio::test(start_paused = true)]`, tokio jumps to its next timer whenever a task waits
/// for the server, so your own `timeout` around a lock fires at once. A parked blocking task stops
/// those jumps, and `advance` still works:
///
/// ```no_run
/// // Keep `_real_waits` until the test ends.
/// let (_real_waits, parked) = std::sync::mpsc::channel::<()>();
/// tokio::task::spawn_blocking(move || parked.recv());
/// ```
#[derive(Debug)]
#[must_use = "the server stops when this is dropped"]
pub struct TestServer {
    url: String,
    supervisor: Child,
    owner: OwnerProcess,
}

impl TestServer {
    /// Starts a server, and blocks until it answers.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if no server is installed; the message says how to install one.
    /// If the server does not start, the message has its output.
    pub fn start() -> io::Result<Self> {
        let missing =
            || io::Error::new(io::ErrorKind::NotFound, local::Error::NoProgram.to_string());
        Self::start_program(&program_on_path().ok_or_else(missing)?)
    }

    /// Starts `program` as the server, for the Python package, which may bring its own.
    #[doc(hidden)]
    pub fn start_program(program: &Path) -> io::Result<Self> {
        let directory = new_directory()?;
        let (supervisor, mut log) = spawn(program, &directory).inspect_err(|_| {
            let _ = fs::remove_dir_all(&directory);
        })?;
        let socket = directory.join(SOCKET_FILE);
        let mut server = Self { url: local::url(&socket), supervisor, owner: OwnerProcess::here() };
        let deadline = Instant::now() + local::START_STOP_TIMEOUT;
        while !local::ping(&socket) {
            if Instant::now() > deadline || matches!(server.supervisor.try_wait(), Ok(Some(_))) {
                let mut output = Vec::new();
                log.read_to_end(&mut output)?;
                let program = program.display();
                let output = String::from_utf8_lossy(&output);
                return Err(io::Error::other(format!(
                    "{program} does not start: {}",
                    output.trim()
                )));
            }
            std::thread::sleep(local::POLL_INTERVAL);
        }
        Ok(server)
    }

    /// The server's URL, `redis+unix:///…`, which redis-rs reads too.
    pub fn url(&self) -> &str {
        &self.url
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        if self.owner.is_here() {
            // Closing the pipe is not enough while a forked child has a copy of it.
            let _ = self.supervisor.stdin.take().map(|mut pipe| pipe.write_all(b"\n"));
            let _ = self.supervisor.wait();
        }
    }
}

fn new_directory() -> io::Result<PathBuf> {
    // `TMPDIR` comes second, because the path of a socket is limited to about 100 bytes.
    let is_writable = access("/tmp", AccessFlags::W_OK).is_ok();
    let parent = if is_writable { "/tmp".into() } else { std::env::temp_dir() };
    let directory = std::path::absolute(parent.join(format!("redismutex-{:.13}", new_token()?)))?;
    DirBuilder::new().mode(0o700).create(&directory).map_err(local::with_path(&directory))?;
    Ok(directory)
}

/// Returns the supervisor and its log, which stays readable after the directory is deleted.
fn spawn(program: &Path, directory: &Path) -> io::Result<(Child, File)> {
    let path = directory.join(local::LOG_FILE);
    let (output, log) = (File::create(&path)?, File::open(&path)?);
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", SUPERVISOR]).args([directory, program]);
    shell.args(local::arguments(directory)).current_dir(directory);
    shell.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output);
    // In the test's process group, Ctrl-C would end the shell before it has cleaned up.
    Ok((shell.process_group(0).spawn().map_err(local::with_path(Path::new("/bin/sh")))?, log))
}
