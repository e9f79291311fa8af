//! The age with which a server's process starts.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use super::flavor::WORKSPACE;

/// How old a server is when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    /// As if it had been started an hour ago, so that no lock waits for it: see `aged.c`. Only
    /// Linux has that library. On other systems, a test's first lock waits for 3 s.
    Aged,
    /// Its true age, as after a restart.
    Young,
}

impl Age {
    pub(super) fn apply(self, server: &mut Command) {
        static LIBRARY: LazyLock<PathBuf> = LazyLock::new(library);
        if self == Self::Aged && cfg!(target_os = "linux") {
            server.env("LD_PRELOAD", &*LIBRARY);
        }
    }
}

/// Compiles `aged.c`, unless that is done. Python's tests share the result.
fn library() -> PathBuf {
    let source = Path::new(WORKSPACE).join("crates/testkit/src/server/aged.c");
    let folder = Path::new(WORKSPACE).join("target/servers");
    let library = folder.join("aged.so");
    let modified = |file: &Path| file.metadata().and_then(|it| it.modified()).ok();
    if modified(&library) < modified(&source) {
        std::fs::create_dir_all(&folder).expect("the target directory is writable");
        // Other test programs may load the library meanwhile.
        let draft = folder.join(format!("aged.{}.so", std::process::id()));
        let cc =
            Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&draft, &source]).status();
        assert!(cc.is_ok_and(|it| it.success()), "cc cannot compile {}", source.display());
        std::fs::rename(draft, &library).expect("the target directory is writable");
    }
    library
}
