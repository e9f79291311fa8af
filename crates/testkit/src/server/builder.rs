//! The settings of a private server, and its configuration file.

use std::fmt::Write as _;
use std::fs;
#[cfg(unix)]
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::TempDir;

use super::port::Port;
use super::{Age, Flavor, Login, Server, host_path, spawn};
use crate::process::OwnedProcess;

/// The number of start attempts if the port is in use.
const TRIES: usize = 5;

/// Configures and starts a [`Server`].
#[derive(Clone, Debug)]
pub struct Builder {
    flavor: Flavor,
    tcp: bool,
    persist: bool,
    age: Age,
    pub(crate) login: Option<Login>,
    options: &'static [&'static str],
    args: Vec<(String, String)>,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            flavor: Flavor::Any,
            tcp: true,
            persist: false,
            age: Age::Aged,
            login: None,
            options: &[],
            args: Vec::new(),
        }
    }
}

impl Builder {
    #[must_use]
    pub fn flavor(mut self, flavor: Flavor) -> Self {
        self.flavor = flavor;
        self
    }

    /// Whether to listen on TCP beside the unix socket. On by default.
    #[must_use]
    pub fn tcp(mut self, tcp: bool) -> Self {
        self.tcp = tcp;
        self
    }

    /// Whether every write is on disk before it is answered, to survive a crash.
    #[must_use]
    pub fn persist(mut self, persist: bool) -> Self {
        self.persist = persist;
        self
    }

    /// Lets the server show its true age, so that it grants no lock at first.
    #[must_use]
    pub fn young(mut self) -> Self {
        self.age = Age::Young;
        self
    }

    /// Makes the server require this login, which must have only letters and digits. The user
    /// `default` means a password alone. [`Server::admin`] and [`Server::url`] log in with it.
    #[must_use]
    pub fn login(mut self, user: &str, password: &str) -> Self {
        self.login = Some(Login::new(user, password));
        self
    }

    #[must_use]
    pub fn sentinel(mut self) -> Self {
        self.options = &["--sentinel"];
        self.young()
    }

    pub(crate) fn cluster(self) -> Self {
        self.arg("cluster-enabled", "yes")
            .arg("cluster-announce-ip", "127.0.0.1")
            // Replicas stay with their shard.
            .arg("cluster-allow-replica-migration", "no")
            // The other shards go on working if one is dead.
            .arg("cluster-require-full-coverage", "no")
    }

    fn has_cluster_bus(&self) -> bool {
        self.args.iter().any(|(name, value)| name == "cluster-enabled" && value == "yes")
    }

    /// Adds a configuration line, which overrides the testkit's own: `.arg("maxmemory", "2mb")`.
    #[must_use]
    pub fn arg(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.args.push((name.into(), value.into()));
        self
    }

    /// Starts the server and waits until it responds.
    ///
    /// Panics if the binary is missing, or if the server does not respond within ten seconds. The
    /// message then has the end of the log.
    #[must_use]
    pub fn start(self) -> Server {
        self.start_program(&self.flavor.require())
    }

    pub(super) fn start_program(&self, binary: &Path) -> Server {
        for _ in 1..TRIES {
            match self.try_start(binary) {
                Err(error) if error.contains("Address already in use") => {}
                other => return other.unwrap_or_else(|error| panic!("{error}")),
            }
        }
        self.try_start(binary).unwrap_or_else(|error| panic!("{error}"))
    }

    fn try_start(&self, binary: &Path) -> Result<Server, String> {
        let failed = |error| format!("cannot prepare a server: {error}");
        let mut dir = tempfile::Builder::new();
        // Other users must not access the data or the socket. Under Wine, the parent is private.
        #[cfg(unix)]
        dir.permissions(fs::Permissions::from_mode(0o700));
        // Sentinels and cluster nodes fsync their configuration, which on a busy disk stops them
        // for seconds. So their files are kept in memory where the system allows that.
        let dir = dir.prefix("redismutex-");
        let in_memory = cfg!(target_os = "linux").then(|| dir.tempdir_in("/dev/shm").ok());
        let dir = in_memory.flatten().map_or_else(|| dir.tempdir(), Ok).map_err(failed)?;
        let reserve = if self.has_cluster_bus() { Port::reserve_with_bus } else { Port::reserve };
        let port = self.tcp.then(reserve).transpose().map_err(failed)?;
        let number = port.as_ref().map_or(0, Port::number);
        let config = self.config(&dir, number, spawn::is_kvrocks(binary));
        fs::write(dir.path().join(spawn::CONFIG), config).map_err(failed)?;
        let child = spawn::start(binary, self.options, self.age, dir.path(), port.as_ref())?;
        Ok(Server {
            process: OwnedProcess::new(child),
            binary: binary.to_path_buf().into(),
            options: self.options,
            login: self.login.clone(),
            port,
            dir,
        })
    }

    fn config(&self, dir: &TempDir, port: u16, is_kvrocks: bool) -> String {
        let dir = host_path(dir.path());
        let socket = spawn::SOCKET;
        let log = spawn::LOG;
        let mut text = format!(
            "bind 127.0.0.1\nport {port}\n\
             unixsocket {dir}/{socket}\nunixsocketperm 700\n\
             dir {dir}\ndaemonize no\n"
        );
        text += &match is_kvrocks {
            true => "log-dir stdout\nworkers 2\n".to_owned(),
            false => format!(
                "logfile {dir}/{log}\nsave \"\"\nappendonly no\nmaxmemory-policy noeviction\n\
                 repl-diskless-sync-delay 0\nrepl-diskless-load on-empty-db\n"
            ),
        };
        if self.persist {
            text.push_str("appendonly yes\nappendfsync always\n");
        }
        text.extend(self.login.as_ref().map(Login::config));
        for (name, value) in &self.args {
            let _ = writeln!(text, "{name} {value}");
        }
        text
    }
}
