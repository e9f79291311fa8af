//! Which servers there are and where their programs lie.
//!
//! Knows file names and environment variables. It downloads nothing: `cargo xtask` does that.

use std::env;
use std::fmt;
use std::path::{Path, PathBuf};

/// A kind of server to run a test against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Flavor {
    /// Whatever there is: the program that `REDISMUTEX_SERVER` names, else `valkey-server` or
    /// `redis-server` on the `PATH`, else one that was downloaded.
    #[default]
    Any,
    /// The distribution's `redis-server` on the `PATH`.
    Redis70,
    /// Valkey 9.1: `REDISMUTEX_SERVER_VALKEY91`, else the downloaded program.
    Valkey91,
    /// Redis 6.2: `REDISMUTEX_SERVER_REDIS62`, else the downloaded program.
    Redis62,
    /// Redis 8.8: `REDISMUTEX_SERVER_REDIS88`, else the downloaded program, which is not fetched
    /// unless asked for.
    Redis88,
    /// Redis 7.2: `REDISMUTEX_SERVER_REDIS72`, else the downloaded program, which is not fetched
    /// unless asked for.
    Redis72,
    /// Valkey 9.0: `REDISMUTEX_SERVER_VALKEY90`, else the downloaded program, which is not fetched
    /// unless asked for.
    Valkey90,
    /// Kvrocks 2.14: `REDISMUTEX_SERVER_KVROCKS`, else the downloaded program, which is not fetched
    /// unless asked for. It has no ACL, and is started as a single server only.
    Kvrocks,
}

impl Flavor {
    /// Every flavor that stands for one particular version of Redis or Valkey.
    pub const PARTICULAR: [Self; 6] = [
        Self::Redis70,
        Self::Valkey91,
        Self::Redis62,
        Self::Redis88,
        Self::Redis72,
        Self::Valkey90,
    ];

    /// The program, if it is there.
    #[must_use]
    pub fn find(self) -> Option<PathBuf> {
        match self {
            Self::Any => named_by("REDISMUTEX_SERVER")
                .or_else(|| on_path("valkey-server"))
                .or_else(|| on_path("redis-server"))
                .or_else(|| Self::Valkey91.find())
                .or_else(|| Self::Redis62.find()),
            Self::Redis70 => on_path("redis-server"),
            _ => {
                let (variable, file) = self.download()?;
                named_by(variable).or_else(|| downloaded(file))
            }
        }
    }

    /// For one that is downloaded: the variable that names another program, and its file.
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

    /// The program, or `None` after one printed line that says why the test does not run.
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
            eprintln!("{test}: not run, there is no {self}; {}", self.remedy());
        }
        found
    }

    /// What to do when the program is missing.
    pub(super) fn remedy(self) -> String {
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

/// Every particular server that is there, to run one test against each.
#[must_use]
pub fn available() -> Vec<(Flavor, PathBuf)> {
    let found = |flavor: Flavor| flavor.find().map(|path| (flavor, path));
    Flavor::PARTICULAR.into_iter().filter_map(found).collect()
}

/// The program that an environment variable names. A name that leads nowhere is a mistake that
/// must not be covered up by taking another server.
pub(crate) fn named_by(variable: &str) -> Option<PathBuf> {
    let path = PathBuf::from(env::var_os(variable).filter(|value| !value.is_empty())?);
    assert!(path.is_file(), "{variable} names {}, which is no file", path.display());
    Some(path)
}

pub(crate) fn on_path(program: &str) -> Option<PathBuf> {
    let dirs = env::var_os("PATH")?;
    env::split_paths(&dirs).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// A program that `cargo xtask servers` fetches.
fn downloaded(file: &str) -> Option<PathBuf> {
    let target = env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target"), PathBuf::from);
    let path = target.join("servers").join(file);
    path.is_file().then_some(path)
}
