//! The demo's server: the user's own, or a private one that stops even if the demo is killed.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use crate::run::{Result, on_path, program};
use crate::servers::{self, Flavor};

/// The server that the demo runs against: the user's, or a private one.
pub(crate) struct Server {
    pub(crate) url: String,
    /// A description for the user, without the password.
    pub(crate) about: String,
    _private: Option<PrivateServer>,
}

impl Server {
    /// Uses the server at `url`, or starts a private one.
    pub(crate) fn of(url: Option<&str>) -> Result<Self> {
        if let Some(url) = url {
            return Ok(Self { url: url.to_owned(), about: without_password(url), _private: None });
        }
        let binary = find()?;
        let about = servers::version(&binary)?;
        let private = PrivateServer::start(&binary)?;
        let url = format!("redis+unix://{}", private.socket().display());
        Ok(Self { url, about: format!("{about}, over a unix socket"), _private: Some(private) })
    }
}

/// Finds a server program on PATH, or else downloads Valkey.
pub(super) fn find() -> Result<PathBuf> {
    if let Some(binary) = ["valkey-server", "redis-server"].into_iter().find_map(on_path) {
        return Ok(binary);
    }
    servers::fetch(&Flavor::VALKEY).map_err(|why| {
        format!(
            "there is no server on PATH, and none can be fetched ({why}). {}",
            servers::install_advice()
        )
    })
}

/// A server in a temporary directory. Its parent is `keeper`, a process that runs [`keep`] and
/// stops the server when the demo exits.
struct PrivateServer {
    keeper: Child,
    dir: PathBuf,
}

impl PrivateServer {
    fn start(binary: &Path) -> Result<Self> {
        let dir =
            private_dir().map_err(|e| format!("cannot make a directory for the server: {e}"))?;
        let keeper =
            start_keeper(binary, &dir).map_err(|e| format!("cannot start the server: {e}"))?;
        let mut private = Self { keeper, dir };
        private.wait_until_up()?;
        Ok(private)
    }

    fn socket(&self) -> PathBuf {
        self.dir.join("sock")
    }

    fn wait_until_up(&mut self) -> Result {
        let end = Instant::now() + Duration::from_secs(10);
        while UnixStream::connect(self.socket()).is_err() {
            let gone = matches!(self.keeper.try_wait(), Ok(Some(_)));
            if gone || Instant::now() > end {
                let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
                return Err(format!(
                    "the server does not start: {}",
                    log.lines().last().unwrap_or("no log")
                ));
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

impl Drop for PrivateServer {
    fn drop(&mut self) {
        // Closing the keeper's stdin makes it stop the server and exit.
        drop(self.keeper.stdin.take());
        let _ = self.keeper.wait();
    }
}

/// Creates a directory with mode 0700. Its name is short, because the path of a unix socket is
/// limited to about 100 bytes.
fn private_dir() -> io::Result<PathBuf> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let name = format!("redismutex-{}-{}", std::process::id(), now.subsec_nanos());
    let dir = std::env::temp_dir().join(name);
    DirBuilder::new().mode(0o700).create(&dir)?;
    Ok(dir)
}

fn start_keeper(binary: &Path, dir: &Path) -> io::Result<Child> {
    let mut keeper = Command::new(std::env::current_exe()?);
    keeper.arg("keep-server").arg(binary).arg(dir);
    // In its own process group, the keeper survives Ctrl-C and can still stop the server.
    keeper.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).spawn()
}

/// The hidden command `keep-server`: runs a server until stdin ends, then removes its directory.
/// Stdin ends when the demo exits, even after `kill -9`.
pub(crate) fn keep(binary: &Path, dir: &Path) -> Result {
    let mut server =
        start_server(binary, dir).map_err(|e| format!("cannot run {}: {e}", binary.display()))?;
    // A read error counts as the end of stdin.
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    let _ = server.kill();
    let _ = server.wait();
    fs::remove_dir_all(dir).map_err(|e| format!("cannot remove {}: {e}", dir.display()))
}

fn start_server(binary: &Path, dir: &Path) -> io::Result<Child> {
    let mut server = program(binary);
    server.args(["--port", "0", "--save", "", "--appendonly", "no", "--unixsocketperm", "700"]);
    server
        .arg("--unixsocket")
        .arg(dir.join("sock"))
        .arg("--logfile")
        .arg(dir.join("log"))
        .arg("--dir")
        .arg(dir);
    server.stdin(Stdio::null()).stdout(Stdio::null()).spawn()
}

/// The URL without user and password.
fn without_password(url: &str) -> String {
    match (url.split_once("://"), url.rfind('@')) {
        (Some((scheme, _)), Some(at)) => format!("{scheme}://{}", &url[at + 1..]),
        _ => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::without_password;

    #[test]
    fn a_password_is_not_shown() {
        assert_eq!(without_password("redis://user:p@ss@host:1/2"), "redis://host:1/2");
        assert_eq!(without_password("redis://host:1"), "redis://host:1");
    }
}
