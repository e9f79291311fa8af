//! Finds the file of a program, and explains why it cannot be started.

use crate::exit::{Failure, NOT_EXECUTABLE, NOT_FOUND};
use crate::text;
use nix::unistd::{AccessFlags, access};
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const CRLF: &str = "Windows line endings (CRLF): convert it with dos2unix";
/// How much of a `#!` line Linux reads.
const SHEBANG_BYTES: u64 = 256;

/// Resolves `name` through `PATH`, as a shell does.
pub(crate) fn find(name: &OsStr) -> Result<PathBuf, Failure> {
    let shown = text::echo(&name.to_string_lossy());
    let candidates: Vec<PathBuf> = if name.as_bytes().contains(&b'/') {
        vec![name.into()]
    } else {
        let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
        std::env::split_paths(&path).map(|dir| dir.join(name)).collect()
    };
    if let Some(file) = candidates.iter().find(|file| is_executable(file)) {
        return Ok(file.clone());
    }
    let Some(file) = candidates.iter().find(|file| file.exists() && !name.is_empty()) else {
        let cause = why_not_found(name).map(|cause| format!(". {cause}")).unwrap_or_default();
        return Err(Failure::new(NOT_FOUND, format!("{shown}: command not found{cause}")));
    };
    let cause = match file.metadata() {
        Ok(it) if it.is_dir() => "it is a directory",
        Ok(it) if it.is_file() && it.mode() & 0o111 == 0 => {
            "it lacks the executable bit, which `chmod +x` sets"
        }
        _ => "check its permissions for this user, and that it is not on a noexec mount",
    };
    Err(Failure::new(NOT_EXECUTABLE, format!("{shown}: cannot be executed: {cause}")))
}

fn why_not_found(name: &OsStr) -> Option<String> {
    let word = name.to_string_lossy();
    if word.ends_with('\r') {
        Some(format!("The calling script has {CRLF}"))
    } else if Path::new(name).is_file() {
        Some(format!("For the file in this directory, write ./{}", text::clean(&word)))
    } else {
        let is_shell = word.contains(|it: char| it.is_whitespace() || "|&;<>$`=*".contains(it))
            || ["cd", "source", "export", "exec"].contains(&&*word);
        is_shell.then(|| "Pass a shell line with -c, as in: KEY -c 'LINE'".to_owned())
    }
}

/// Why the system reports "No such file" for a script that exists.
pub(crate) fn missing_interpreter(name: &OsStr) -> Option<String> {
    let interpreter = shebang(name)?.into_iter().next().filter(|it| !Path::new(it).exists())?;
    Some(match interpreter.ends_with('\r') {
        true => format!("it has {CRLF}"),
        false => {
            format!("its interpreter {} is missing: correct its #! line", text::clean(&interpreter))
        }
    })
}

/// Warns of CRLF after `#!/usr/bin/env bash` or `#!/bin/sh -e`. Such a script starts, and its
/// interpreter fails with a message in which the CR may be invisible.
pub(crate) fn crlf_warning(name: &OsStr) -> Option<String> {
    let [interpreter, argument] = &shebang(name)?[..] else { return None };
    let minds = interpreter.ends_with("/env") || interpreter.ends_with("sh");
    (minds && argument.ends_with('\r'))
        .then(|| format!("{} has {CRLF}", text::clean(&name.to_string_lossy())))
}

/// The words of the `#!` line of the program `name`. As for the kernel, CR is part of a word.
fn shebang(name: &OsStr) -> Option<Vec<String>> {
    let mut start = Vec::new();
    File::open(find(name).ok()?).ok()?.take(SHEBANG_BYTES).read_to_end(&mut start).ok()?;
    let start = String::from_utf8_lossy(start.strip_prefix(b"#!")?);
    let words = start.split('\n').next()?.split([' ', '\t']);
    Some(words.filter(|word| !word.is_empty()).map(str::to_owned).collect())
}

fn is_executable(file: &Path) -> bool {
    file.is_file() && access(file, AccessFlags::X_OK).is_ok()
}
