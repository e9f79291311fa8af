//! Finds the file of a program.

use crate::exit::{Failure, NOT_EXECUTABLE, NOT_FOUND};
use crate::text;
use nix::unistd::{AccessFlags, access};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// Resolves `name` through `PATH`, as a shell does.
pub(crate) fn find(name: &OsStr) -> Result<PathBuf, Failure> {
    let shown = text::clean(&name.to_string_lossy());
    let candidates: Vec<PathBuf> = if name.as_bytes().contains(&b'/') {
        vec![name.into()]
    } else {
        let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
        std::env::split_paths(&path).map(|dir| dir.join(name)).collect()
    };
    if let Some(file) = candidates.iter().find(|file| is_executable(file)) {
        return Ok(file.clone());
    }
    Err(match candidates.iter().any(|file| file.exists()) && !name.is_empty() {
        true => Failure::new(NOT_EXECUTABLE, format!("{shown}: cannot be executed")),
        false => Failure::new(NOT_FOUND, format!("{shown}: command not found")),
    })
}

fn is_executable(file: &Path) -> bool {
    file.is_file() && access(file, AccessFlags::X_OK).is_ok()
}
