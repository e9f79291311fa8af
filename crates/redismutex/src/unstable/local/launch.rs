//! Finds the server program and builds its command line.

use super::{Error, Frontend, SOCKET_FILE};
use nix::unistd::{AccessFlags, Uid, User, access};
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The fixed arguments. Eviction is off because it could give a lock two holders. Persistence is
/// off because locks do not need it.
#[rustfmt::skip]
const OPTIONS: [&str; 10] = [
    "--unixsocketperm", "700",
    "--port", "0",
    "--maxmemory-policy", "noeviction",
    "--save", "",
    "--appendonly", "no",
];

/// Has a file for each user whose processes survive the last logout (`loginctl enable-linger`).
const LINGER_DIRECTORY: &str = "/var/lib/systemd/linger";

/// One attempt to start the server. The frontend runs `wrapper`, then its own launcher, then
/// `command`, as a single command line.
pub struct Launch<'a> {
    /// `systemd-run` and its arguments, or empty.
    pub wrapper: Vec<OsString>,
    /// The server program and its arguments.
    pub command: Vec<OsString>,
    /// The server's whole environment. It must not inherit ours, which may contain passwords.
    pub environment: Vec<(&'static str, String)>,
    /// The working directory.
    pub directory: &'a Path,
    /// Receives standard output and standard error.
    pub log: &'a File,
}

/// The cgroup in which a server has been started.
pub(super) enum Cgroup {
    Own,
    Inherited,
}

/// The arguments of a server whose working directory is `directory`.
pub(crate) fn arguments(directory: &Path) -> Vec<OsString> {
    let socket = real_socket_path(directory).unwrap_or_else(|| SOCKET_FILE.into());
    let mut arguments = vec!["--unixsocket".into(), socket.into()];
    arguments.extend(OPTIONS.map(OsString::from));
    arguments
}

/// The socket's absolute path without links, if the server can bind it. When systemd cleans /tmp,
/// it spares an old socket only if /proc/net/unix lists that very path.
fn real_socket_path(directory: &Path) -> Option<PathBuf> {
    let path = directory.canonicalize().ok()?.join(SOCKET_FILE);
    // A short link may lead to a path that is too long.
    let fits = SocketAddr::from_pathname(&path).is_ok();
    // `systemd-run` may expand variables in the server's arguments.
    let is_literal = !path.to_string_lossy().contains('$');
    (fits && is_literal).then_some(path)
}

/// `valkey-server`, or else `redis-server`.
#[must_use]
pub fn program_on_path() -> Option<PathBuf> {
    ["valkey-server", "redis-server"].into_iter().find_map(which)
}

/// Starts the server in its own cgroup if possible, as systemd kills and limits a whole cgroup.
pub(super) fn start(
    frontend: &impl Frontend,
    directory: &Path,
    log: &File,
) -> Result<Cgroup, Error> {
    let program = program_on_path().ok_or(Error::NoProgram)?;
    let command: Vec<_> = [program.into()].into_iter().chain(arguments(directory)).collect();
    let launch = |wrapper, environment| {
        frontend.launch(&Launch { wrapper, command: command.clone(), environment, directory, log })
    };
    if let Some(wrapper) = systemd_scope() {
        let runtime_directory = ("XDG_RUNTIME_DIR", format!("/run/user/{}", Uid::current()));
        if launch(wrapper, vec![runtime_directory])? {
            return Ok(Cgroup::Own);
        }
    }
    launch(Vec::new(), Vec::new())?;
    Ok(Cgroup::Inherited)
}

/// The `systemd-run` command for a new cgroup. `None` without systemd, or if systemd would kill the
/// server at the user's last logout.
fn systemd_scope() -> Option<Vec<OsString>> {
    let mut command = vec![which("systemd-run")?.into()];
    command.extend(["--scope", "--collect", "--quiet"].map(OsString::from));
    if !Uid::current().is_root() {
        let user = User::from_uid(Uid::current()).ok()??;
        Path::new(LINGER_DIRECTORY).join(user.name).exists().then_some(())?;
        command.push("--user".into());
    }
    command.push("--".into());
    Some(command)
}

fn which(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let is_program = |file: &PathBuf| file.is_file() && access(file, AccessFlags::X_OK).is_ok();
    let found = std::env::split_paths(&path).map(|it| it.join(name)).find(is_program)?;
    std::path::absolute(found).ok()
}
