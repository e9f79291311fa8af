//! Starts processes that die with the test, and waits for a server to respond.

use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
#[cfg(unix)]
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use super::flavor::on_path;
use super::{Age, Port};
use crate::process::Child;
#[cfg(windows)]
use crate::wine::spawn;
use crate::{Admin, PATIENCE, Reply};

pub(super) const SOCKET: &str = "socket";
pub(super) const CONFIG: &str = "server.conf";
pub(super) const LOG: &str = "log";

const LOG_TAIL_LINES: usize = 20;

/// Starts the server that is configured in `dir`, and waits until it responds. The error includes
/// the end of the log.
pub(super) fn start(
    binary: &Path,
    options: &[&str],
    age: Age,
    dir: &Path,
    port: Option<&Port>,
) -> Result<Child, String> {
    // Remove the stale socket of a crashed server.
    let _ = fs::remove_file(dir.join(SOCKET));
    let failed = |what: String| {
        format!("{} {what}; its log ends:\n{}", binary.display(), log_tail(&dir.join(LOG)))
    };
    let mut command = bound_command(binary);
    age.apply(&mut command);
    command.args(is_kvrocks(binary).then_some("-c"));
    command.arg(host_path(&dir.join(CONFIG))).args(options).stdin(Stdio::null());
    // Send stdout and stderr to the log, because configuration errors are printed there.
    let early = fs::OpenOptions::new().create(true).append(true).open(dir.join(LOG));
    let early = early.map_err(|error| failed(format!("has no log: {error}")))?;
    let early_too = early.try_clone().map_err(|error| failed(format!("has no log: {error}")))?;
    command.stdout(early).stderr(early_too);
    let mut child = spawn(command).map_err(|error| failed(format!("does not start: {error}")))?;
    match wait_until_ready(&mut child, dir, port) {
        Ok(()) => Ok(child),
        Err(what) => {
            let _ = child.kill();
            let _ = child.wait();
            Err(failed(what))
        }
    }
}

/// Connects to the server in `dir` through its Unix socket.
#[cfg(unix)]
pub(super) fn connect(dir: &Path, _: Option<&Port>) -> io::Result<Admin> {
    Admin::connect_unix(dir.join(SOCKET))
}

/// Connects to the server's port, because Windows has no Unix sockets.
#[cfg(windows)]
pub(super) fn connect(_: &Path, port: Option<&Port>) -> io::Result<Admin> {
    let port = port.expect("a server under Wine needs TCP");
    Admin::connect_tcp(([127, 0, 0, 1], port.number()).into())
}

/// A path as a server must be given it. Under Wine, drive `Z:` is the root of the server's host.
#[must_use]
pub fn host_path(path: &Path) -> String {
    let text = path.display().to_string();
    if cfg!(windows) { text.trim_start_matches("Z:").replace('\\', "/") } else { text }
}

/// Kvrocks has a command line and settings of its own.
pub(super) fn is_kvrocks(binary: &Path) -> bool {
    binary.ends_with("kvrocks")
}

fn wait_until_ready(child: &mut Child, dir: &Path, port: Option<&Port>) -> Result<(), String> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        if let Ok(Some(status)) = child.try_wait() {
            return Err(format!("ended at once, {status}"));
        }
        if answers(dir, port) {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(2));
    }
    Err(format!("does not answer PING within {PATIENCE:?}"))
}

/// Whether the server is up. An error reply such as `NOAUTH` counts, but `LOADING` does not.
fn answers(dir: &Path, port: Option<&Port>) -> bool {
    let timeout = Duration::from_secs(1);
    let ping = || {
        let admin = connect(dir, port)?;
        let pong = admin.try_cmd_within(timeout, &["PING"])?;
        // Wait for the server to close this connection, so that no test counts it as a client.
        // Sentinel has no `QUIT`, so an error skips the wait.
        if !admin.try_cmd_within(timeout, &["QUIT"])?.is_error() {
            let _ = admin.read(timeout);
        }
        Ok::<Reply, io::Error>(pong)
    };
    match ping() {
        Ok(Reply::Error(error)) => !error.starts_with("LOADING"),
        Ok(_) => true,
        Err(_) => false,
    }
}

/// Removes everything that a server would load when it starts.
pub(super) fn remove_data(dir: &Path) {
    // Redis 6.2 keeps one file where later servers keep a directory.
    let removed = [
        fs::remove_file(dir.join("dump.rdb")),
        fs::remove_file(dir.join("appendonly.aof")),
        fs::remove_dir_all(dir.join("appendonlydir")),
    ];
    for error in removed.into_iter().filter_map(Result::err) {
        let gone = error.kind() == io::ErrorKind::NotFound;
        assert!(gone, "cannot remove the data in {}: {error}", dir.display());
    }
}

fn log_tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
}

/// Execs its arguments beside a watcher, which kills them within a second of the parent's exit.
const WATCH_PARENT: &str = r#"
(while kill -0 $$; do kill -0 $PPID || { kill -9 $$; exit; }; /bin/sleep 1; done) >/dev/null 2>&1 &
exec "$@""#;

/// A command whose process is killed when the parent exits.
///
/// `Drop` is not enough, because it does not run in a killed test or for a server in a static.
/// `setpriv` sets the parent-death signal and then execs the program, so the process id stays the
/// same. Without `setpriv`, as on macOS, [`WATCH_PARENT`] does the job.
pub(crate) fn bound_command(program: &Path) -> Command {
    static SETPRIV: LazyLock<Option<std::path::PathBuf>> =
        LazyLock::new(|| cfg!(target_os = "linux").then(|| on_path("setpriv")).flatten());
    if cfg!(windows) {
        return Command::new(program);
    }
    let Some(setpriv) = SETPRIV.as_ref() else {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", WATCH_PARENT, "sh"]).arg(program);
        return command;
    };
    let mut command = Command::new(setpriv);
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

#[cfg(unix)]
type SpawnRequest = (Command, Sender<io::Result<Child>>);

/// Starts a child process from a thread that lives as long as the test program.
///
/// The parent-death signal of [`bound_command`] fires when the spawning *thread* exits. If a test's
/// own thread spawned a shared server, the server would die when that test ends.
#[cfg(unix)]
pub(crate) fn spawn(command: Command) -> io::Result<Child> {
    static SPAWNER: LazyLock<Sender<SpawnRequest>> = LazyLock::new(|| {
        let (orders, incoming) = mpsc::channel::<SpawnRequest>();
        thread::spawn(move || {
            for (mut command, answer) in incoming {
                // Sending fails only if the caller no longer waits.
                let _ = answer.send(command.spawn());
            }
        });
        orders
    });
    let (answer, child) = mpsc::channel();
    SPAWNER.send((command, answer)).expect("the spawning thread never ends");
    child.recv().expect("the spawning thread answers every request")
}
