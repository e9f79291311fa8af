//! The private server of one user on one machine: where it is and how it is started.
//!
//! The command line and the Python package both start it. If they disagreed, there would be two
//! servers, and each would grant the same lock.

use std::ffi::OsString;
use std::path::PathBuf;

/// Names another directory, for tests and for users who want a separate server.
pub const VARIABLE: &str = "REDISMUTEX_LOCAL_DIR";
/// Held by the process that starts or stops the server.
pub const LOCK: &str = "lock";
/// Where the server listens.
pub const SOCKET: &str = "redis.sock";
/// What the server prints.
pub const LOG: &str = "server.log";
/// Looked for on PATH, in this order.
pub const PROGRAMS: [&str; 2] = ["valkey-server", "redis-server"];
/// How the server is started, in its directory. An evicted key is a lock with two holders; no lock
/// is worth a disk.
pub const OPTIONS: [&str; 12] = [
    "--unixsocket",
    SOCKET,
    "--unixsocketperm",
    "700",
    "--port",
    "0",
    "--maxmemory-policy",
    "noeviction",
    "--save",
    "",
    "--appendonly",
    "no",
];

/// Options of `systemd-run` for a cgroup of its own: systemd ends and limits all that is in the
/// cgroup of a service. Users other than root add `--user`.
pub const SCOPE: [&str; 3] = ["--scope", "--collect", "--quiet"];
/// Has a file for each user whose processes stay after the last log-out (`loginctl enable-linger`).
/// Those of others would end with it in a scope of theirs.
pub const LINGERING: &str = "/var/lib/systemd/linger";

/// Where earlier releases kept the server, by this environment. One that still runs there grants
/// the same locks to programs of those releases.
#[must_use]
pub fn former_directories(
    runtime_dir: Option<OsString>,
    temp_dir: Option<OsString>,
    user: u32,
) -> Vec<PathBuf> {
    let below = |parent: Option<OsString>, name: &str| {
        parent.filter(|it| !it.is_empty()).map(|it| PathBuf::from(it).join(name))
    };
    let in_temp_dir = below(temp_dir, &format!("redismutex-{user}"));
    below(runtime_dir, "redismutex").into_iter().chain(in_temp_dir).collect()
}

/// The directory of the server. `own`: the value of [`VARIABLE`]; `user`: the number of the user.
///
/// Below `/tmp`, which is the same for a shell, a cron job and a service and stays after a log-out.
#[must_use]
pub fn directory(own: Option<OsString>, user: u32) -> PathBuf {
    let own = own.filter(|directory| !directory.is_empty());
    own.map_or_else(|| format!("/tmp/redismutex-{user}").into(), PathBuf::from)
}
