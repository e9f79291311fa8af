//! Where the private server of `--local` and `local_server()` listens.

use nix::unistd::Uid;
use std::path::{Path, PathBuf};

/// Overrides the server's directory, for tests and for users who want a separate server.
pub(crate) const DIRECTORY_VARIABLE: &str = "REDISMUTEX_LOCAL_DIR";
pub(crate) const SOCKET_FILE: &str = "redis.sock";

/// The server's directory, which may be relative.
pub(crate) fn directory() -> PathBuf {
    let chosen = std::env::var_os(DIRECTORY_VARIABLE).filter(|value| !value.is_empty());
    chosen.map_or_else(|| format!("/tmp/redismutex-{}", Uid::current()).into(), PathBuf::from)
}

pub(super) fn listens_at(socket: &Path) -> bool {
    std::path::absolute(directory()).is_ok_and(|directory| directory.join(SOCKET_FILE) == socket)
}
