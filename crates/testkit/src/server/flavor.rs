//! Locates server binaries and other programs.

use std::env;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;

pub(super) const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// A server version to test against. `cargo xtask servers` downloads Valkey 9.1 and Redis 6.2, and
/// `--more` the others. Each variant names the environment variable that overrides its path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Flavor {
    /// `REDISMUTEX_SERVER`, else `valkey-server` or `redis-server` on the `PATH`, else a download.
    #[default]
    Any,
    /// The distribution's `redis-server` on the `PATH`.
    Redis70,
    /// Valkey 9.1: `REDISMUTEX_SERVER_VALKEY91`.
    Valkey91,
    /// Redis 6.2: `REDISMUTEX_SERVER_REDIS62`.
    Redis62,
    /// Redis 8.8: `REDISMUTEX_SERVER_REDIS88`.
    Redis88,
    /// Redis 7.2: `REDISMUTEX_SERVER_REDIS72`.
    Redis72,
    /// Valkey 9.0: `REDISMUTEX_SERVER_VALKEY90`.
    Valkey90,
    /// Kvrocks 2.14: `REDISMUTEX_SERVER_KVROCKS`. Downloaded by `cargo xtask slow matrix`. It has
    /// no ACL, and runs only as a single server.
    Kvrocks,
}

impl Flavor {
    /// Every version of Redis and Valkey: all flavors but `Any` and `Kvrocks`.
    pub const PARTICULAR: [Self; 6] = [
        Self::Redis70,
        Self::Valkey91,
        Self::Redis62,
        Self::Redis88,
        Self::Redis72,
        Self::Valkey90,
    ];

    /// The server's binary, if available. On a machine without any server, the first call runs
    /// `cargo xtask servers`.
    #[must_use]
    pub fn find(self) -> Option<PathBuf> {
        static FETCH: Once = Once::new();
        FETCH.call_once(fetch_if_none);
        self.locate()
    }

    fn locate(self) -> Option<PathBuf> {
        match self {
            Self::Any => named_by("REDISMUTEX_SERVER")
                .or_else(|| on_path("valkey-server"))
                .or_else(|| on_path("redis-server"))
                .or_else(|| Self::Valkey91.locate())
                .or_else(|| Self::Redis62.locate()),
            Self::Redis70 => on_path("redis-server"),
            _ => {
                let (variable, file) = self.download()?;
                named_by(variable).or_else(|| downloaded(file))
            }
        }
    }

    /// The environment variable that overrides the binary's path, and the path of the downloaded
    /// binary below `target/servers`.
    fn download(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Any | Self::Redis70 => None,
            Self::Valkey91 => Some(("REDISMUTEX_SERVER_VALKEY91", "valkey-9.1/bin/valkey-server")),
            Self::Redis62 => Some(("REDISMUTEX_SERVER_REDIS62", "redis-6.2/bin/redis-server")),
            Self::Redis88 => Some(("REDISMUTEX_SERVER_REDIS88", "redis-8.8/bin/redis-server")),
            Self::Redis72 => Some(("REDISMUTEX_SERVER_REDIS72", "redis-7.2/bin/redis-server")),
            Self::Valkey90 => Some(("REDISMUTEX_SERVER_VALKEY90", "valkey-9.0/bin/valkey-server")),
            Self::Kvrocks => Some(("REDISMUTEX_SERVER_KVROCKS", "kvrocks-2.14/bin/kvrocks")),
        }
    }

    /// Like [`find`](Self::find), but prints a notice if the server is missing. If `CI` is set, it
    /// panics instead for a server that `cargo xtask ci` provides, except in the main tests.
    ///
    /// ```no_run
    /// # use redismutex_testkit::{Flavor, Server};
    /// if Flavor::Valkey91.find_or_say("delifeq_works").is_none() {
    ///     return;
    /// }
    /// let server = Server::builder().flavor(Flavor::Valkey91).start();
    /// ```
    #[must_use]
    pub fn find_or_say(self, test: &str) -> Option<PathBuf> {
        let found = self.find();
        if found.is_none() {
            let is_provided =
                matches!(self, Self::Any | Self::Redis70 | Self::Valkey91 | Self::Redis62);
            let is_required = is_provided && env::var_os("CI").is_some() && !is_main_test();
            assert!(!is_required, "CI is set, but there is no {self}; {}", self.remedy());
            eprintln!("{test}: not run, there is no {self}; {}", self.remedy());
        }
        found
    }

    /// Like [`find`](Self::find), but panics if the server is missing.
    pub(super) fn require(self) -> PathBuf {
        self.find().unwrap_or_else(|| panic!("there is no {self}: {}", self.remedy()))
    }

    fn remedy(self) -> String {
        if let Some((variable, file)) = self.download() {
            return format!("put it at target/servers/{file}, or set {variable}");
        }
        match self {
            Self::Redis70 => "install redis-server".to_string(),
            _ => "install redis-server or valkey-server, or set REDISMUTEX_SERVER to its path"
                .to_string(),
        }
    }
}

impl fmt::Display for Flavor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Any => "Redis or Valkey server",
            Self::Redis70 => "redis-server on the PATH",
            Self::Valkey91 => "Valkey 9.1",
            Self::Redis62 => "Redis 6.2",
            Self::Redis88 => "Redis 8.8",
            Self::Redis72 => "Redis 7.2",
            Self::Valkey90 => "Valkey 9.0",
            Self::Kvrocks => "Kvrocks 2.14",
        })
    }
}

/// All available server versions, to run a test against each.
#[must_use]
pub fn available() -> Vec<(Flavor, PathBuf)> {
    let found = |flavor: Flavor| flavor.find().map(|path| (flavor, path));
    Flavor::PARTICULAR.into_iter().filter_map(found).collect()
}

/// The program that an environment variable names. Panics on a wrong path, because falling back to
/// another server would hide the mistake.
pub(crate) fn named_by(variable: &str) -> Option<PathBuf> {
    let path = PathBuf::from(env::var_os(variable).filter(|value| !value.is_empty())?);
    assert!(path.is_file(), "{variable} names {}, which is no file", path.display());
    Some(path)
}

pub(crate) fn on_path(program: &str) -> Option<PathBuf> {
    // Under Wine, `PATH` lists Windows directories, and the servers are programs of the host.
    let dirs = env::var_os(if cfg!(windows) { "REDISMUTEX_HOST_PATH" } else { "PATH" })?;
    // `cargo xtask ci` unpacks the packages that would enable a service.
    let unpacked =
        ["bin", "sbin"].map(|it| Path::new(WORKSPACE).join("target/debian/usr").join(it));
    env::split_paths(&dirs).chain(unpacked).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Whether the test runs in `cargo xtask test`, which provides one server and no tool.
fn is_main_test() -> bool {
    env::var_os("REDISMUTEX_MAIN_TESTS").is_some()
}

/// Whether a tool is on the `PATH`. If not, prints that its tests are left out, or panics if `CI`
/// is set. Always panics in `cargo xtask test`, which installs no tool, so that a machine that
/// happens to have the tool does not hide the mistake.
#[must_use]
pub fn is_installed(program: &str) -> bool {
    assert!(
        !is_main_test(),
        "a main test needs {program}: take it out of xtask/src/test/partition.rs"
    );
    let found = on_path(program).is_some();
    if !found {
        assert!(env::var_os("CI").is_none(), "CI is set, but {program} is not installed");
        notify(&format!("{program} is not installed: the tests that need it are left out\n"));
    }
    found
}

/// Whether the system has Linux's /proc. If not, prints that `check` is left out.
#[must_use]
pub fn has_procfs(check: &str) -> bool {
    let found = Path::new("/proc/self/task").exists();
    if !found {
        notify(&format!("left out, as there is no /proc: {check}\n"));
    }
    found
}

/// Writes to stderr directly, because the harness hides `eprintln!` in passing tests.
fn notify(notice: &str) {
    let _ = std::io::Write::write_all(&mut std::io::stderr(), notice.as_bytes());
}

fn downloaded(file: &str) -> Option<PathBuf> {
    let path = Path::new(WORKSPACE).join("target/servers").join(file);
    path.is_file().then_some(path)
}

/// Runs `cargo xtask servers` if there is no server at all. Concurrent calls are safe, because
/// xtask takes a file lock. If it fails, the tests report the missing server.
fn fetch_if_none() {
    let is_missing = |flavor: &Flavor| flavor.locate().is_none();
    if named_by("REDISMUTEX_SERVER").is_none() && Flavor::PARTICULAR.iter().all(is_missing) {
        let mut cargo = Command::new(env!("CARGO"));
        let _ = cargo.args(["xtask", "servers"]).current_dir(WORKSPACE).status();
    }
}
