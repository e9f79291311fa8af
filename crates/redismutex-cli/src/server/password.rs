//! --password-file: read for each connection, so that the password can be rotated.

use crate::exit::Failure;
use crate::login_hint;
use crate::report::warn;
use nix::unistd::{AccessFlags, access};
use redismutex::Error;
use redismutex::blocking::Builder;
use redismutex::unstable::{LoginSource, describe_file, read_text, with_login_source};
use redismutex_core::sync::{Mutex, lock, rank};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal as _, Read};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// The size limit of the file, and of the output of `--password-command`. Access tokens take a
/// few KiB.
pub(super) const MAX_BYTES: usize = 64 * 1024;
/// How long to wait for new content when the file is a pipe that was read before: 200 ms.
const PIPE_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };

/// Whether the last read has found a pipe without a writer, or a file that no name leads to.
static IS_FINAL: AtomicBool = AtomicBool::new(false);

/// Whether a later read of the file may give another password. `true` if no file was read.
pub(super) fn can_change() -> bool {
    !IS_FINAL.load(Ordering::Relaxed)
}

pub(super) fn from_file(builder: Builder, file: &Path) -> Result<Builder, Failure> {
    let name = describe_file("--password-file", file);
    // A service comes here for each attempt, and its file may be missing during a rotation.
    static WAS_READABLE: AtomicBool = AtomicBool::new(false);
    let content = match WAS_READABLE.load(Ordering::Relaxed) {
        true => None,
        false => peek(file).map_err(|error| Failure::usage(format!("{name}: {error}")))?,
    };
    WAS_READABLE.store(true, Ordering::Relaxed);
    if content.is_some_and(|it| it.trim().is_empty()) {
        warn(&format!("{name} is empty: logging in without a password"), false);
    }
    let file = file.to_owned();
    let probe = builder.clone();
    // It is held while `probe` connects, so that only one thread tries a wrong reading. The probe
    // has credentials of its own, and so never comes here.
    let accepted = Mutex::<_, { rank::FRONT_END }>::new(None);
    let builder = builder.credentials(move || {
        let line = read(&file).map_err(|error| format!("{name}: {error}"))?;
        let password = password_in(&line, &probe, &mut lock(&accepted));
        login_hint::set_empty_file(password.is_empty().then(|| name.clone()));
        Ok((None, Some(password)))
    });
    Ok(with_login_source(builder, LoginSource::File))
}

/// Checks the file before the first connection, and returns its content. Returns `None` for a pipe
/// or a terminal, whose content can be read only once.
fn peek(file: &Path) -> io::Result<Option<String>> {
    access(file, AccessFlags::R_OK)?;
    let kind = file.metadata()?.file_type();
    if kind.is_dir() {
        return Err(io::Error::other("it is a directory"));
    }
    if kind.is_file() || kind.is_char_device() {
        let file = File::open(file)?;
        if !file.is_terminal() {
            return decode(file).map(Some);
        }
    }
    Ok(None)
}

/// The content of the file, without line breaks at its end.
fn read(file: &Path) -> io::Result<String> {
    // A pipe is empty after the first read, so all connections share the last password.
    static LAST: Mutex<Option<String>> = Mutex::new(None);
    let mut last = lock(&LAST);
    let line = match &*last {
        Some(last) if !file.is_file() => {
            Some(read_again(file)?).filter(|it| !it.is_empty()).unwrap_or_else(|| last.clone())
        }
        _ => {
            let file = File::open(file)?;
            // Some shells pass a here-document as a deleted file.
            IS_FINAL.store(file.metadata()?.nlink() == 0, Ordering::Relaxed);
            decode(file)?
        }
    };
    Ok(last.insert(line).clone())
}

/// Reads a pipe again without blocking, as most pipes have no more data.
fn read_again(file: &Path) -> io::Result<String> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut pipe = File::from(rustix::fs::open(file, flags, Mode::empty())?);
    let is_ready = poll(&mut [PollFd::new(&pipe, PollFlags::IN)], Some(&PIPE_TIMEOUT))? > 0;
    let mut bytes = vec![0; MAX_BYTES];
    let length = match pipe.read(&mut bytes) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
        read => read?,
    };
    // A named pipe that waits for its next writer is not ready.
    IS_FINAL.store(is_ready && length == 0, Ordering::Relaxed);
    decode(&bytes[..length])
}

fn decode(reader: impl Read) -> io::Result<String> {
    let text = String::from_utf8(read_text(reader, MAX_BYTES)?)
        .map_err(|_| io::Error::other("it is neither UTF-8 nor UTF-16: save it as UTF-8"))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// The password in `line`. White space around it is usually an accident, but may belong to it. So
/// `probe` tries to log in with and without it, and `accepted` remembers which worked.
fn password_in(line: &str, probe: &Builder, accepted: &mut Option<String>) -> String {
    let readings = [line.trim(), line];
    if readings[0] == line {
        return line.to_owned();
    }
    if let Some(known) = accepted.as_deref().filter(|known| readings.contains(known)) {
        return known.to_owned();
    }
    for reading in readings {
        let password = reading.to_owned();
        match probe.clone().credentials(move || Ok((None, Some(password.clone())))).connect() {
            Ok(_) => return accepted.insert(reading.to_owned()).clone(),
            Err(Error::Denied { .. }) => {}
            Err(_) => break,
        }
    }
    readings[0].to_owned()
}
