//! Private servers: one process in one temporary directory, removed on drop.

mod age;
mod builder;
pub(crate) mod flavor;
mod login;
mod port;
mod profile;
mod replication;
mod spawn;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use tempfile::TempDir;

use age::Age;
pub use builder::Builder;
pub use flavor::{Flavor, available};
#[cfg(unix)]
pub(crate) use flavor::{named_by, on_path};
pub(crate) use login::Login;
pub use port::Port;
pub use profile::Profile;
pub(crate) use replication::named_by_all;
pub use spawn::host_path;
#[cfg(unix)]
pub(crate) use spawn::{bound_command, spawn};

use crate::Admin;
use crate::process::{OwnedProcess, PauseGuard};
use crate::wait::patient;

/// A private server, on a unix socket and on a loopback port.
///
/// By default it saves nothing to disk, evicts nothing, and has been up for an hour. Dropping it
/// kills the process and removes its directory. If `setpriv` is installed, it also dies when the
/// test is killed.
pub struct Server {
    process: OwnedProcess,
    binary: Mutex<PathBuf>,
    /// The command-line arguments after the configuration file.
    options: &'static [&'static str],
    login: Option<Login>,
    port: Option<Port>,
    dir: TempDir,
}

impl Server {
    /// Starts any available server with the default settings.
    #[must_use]
    pub fn start() -> Self {
        Self::builder().start()
    }

    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// [`bare_url`](Self::bare_url), made [`patient`]. Further parameters follow with `&`.
    #[must_use]
    pub fn url(&self) -> String {
        patient(self.bare_url())
    }

    /// `redis://127.0.0.1:port/0`, with user and password where the server asks for them.
    #[must_use]
    pub fn bare_url(&self) -> String {
        let login = self.login.as_ref().map(Login::in_url).unwrap_or_default();
        format!("redis://{login}{}/0", self.address())
    }

    /// `redis+unix:///path`.
    #[must_use]
    pub fn unix_url(&self) -> String {
        format!("redis+unix://{}", self.socket().display())
    }

    /// The TCP port, the same for the server's whole life, restarts included.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.as_ref().expect("this server was built with tcp(false)").number()
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port()))
    }

    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join(spawn::SOCKET)
    }

    /// The temporary directory with the server's configuration, log and data.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The process id. Panics if the server is not running.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.child().as_ref().expect("the server does not run").id()
    }

    /// The version, such as `7.0.15`. On Valkey, this is Valkey's own version.
    #[must_use]
    pub fn version(&self) -> String {
        let admin = self.admin();
        let field = |name| admin.info("server", name);
        field("valkey_version").or_else(|| field("redis_version")).unwrap_or_default()
    }

    /// Whether this is Redis 6. If so, prints that the test is left out because Redis 6 has this
    /// `limit`. The gate and the matrix show that line.
    #[must_use]
    pub fn is_too_old(&self, limit: &str) -> bool {
        let is_old = self.version().starts_with("6.");
        if is_old {
            println!("left out: Redis 6 {limit}");
        }
        is_old
    }

    #[must_use]
    pub fn admin(&self) -> Admin {
        self.connect().unwrap_or_else(|error| panic!("cannot reach {self:?}: {error}"))
    }

    fn connect(&self) -> io::Result<Admin> {
        let admin = spawn::connect(self.dir(), self.port.as_ref())?;
        if let Some(login) = &self.login {
            login.authenticate(&admin)?;
        }
        Ok(admin)
    }

    /// Whether the server runs and is not [paused](Self::pause).
    #[must_use]
    pub fn is_awake(&self) -> bool {
        self.process.is_awake()
    }

    /// A server that has just started, and has loaded data.
    #[must_use]
    pub fn restarted() -> Self {
        let server = Self::start();
        server.must(&["SET", "data", "1"]);
        server.must(&["SAVE"]);
        server.restart();
        server
    }

    /// Sends SIGKILL, unless the server has exited.
    pub fn kill9(&self) {
        self.process.kill9();
    }

    /// Kills the server if it is running, and starts it with the same port, directory and settings.
    /// With [`persist(true)`](Builder::persist) all data survives; otherwise only the last `SAVE`.
    /// The new process is young.
    pub fn restart(&self) {
        self.kill9();
        let port = self.port.as_ref();
        let child = spawn::start(&self.binary(), self.options, Age::Young, self.dir(), port);
        *self.process.child() = Some(child.unwrap_or_else(|error| panic!("restart: {error}")));
    }

    /// Like [`restart`](Self::restart), but with the program of `flavor` from now on.
    pub fn upgrade(&self, flavor: Flavor) {
        *self.binary.lock().expect("no thread panics with the lock") = flavor.require();
        self.restart();
    }

    fn binary(&self) -> PathBuf {
        self.binary.lock().expect("no thread panics with the lock").clone()
    }

    /// Like [`restart`](Self::restart), but deletes all data.
    pub fn restart_empty(&self) {
        self.kill9();
        spawn::remove_data(self.dir.path());
        self.restart();
    }

    /// Stops the process with SIGSTOP until the returned value is dropped. Connections stay open.
    #[must_use = "the server goes on as soon as this is dropped"]
    pub fn pause(&self) -> PauseGuard<'_> {
        self.process.pause()
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "server {} in {}", self.binary().display(), self.dir.path().display())
    }
}
