//! `redismutex release KEY [--value TOKEN]`: releases a lock that this user holds.

use super::protocol::{HOLDER_NAME, HOLDERS, RELEASE_SIGNAL};
use crate::env::{HELD, KEY, VALUE};
use crate::exit::{Failure, LOST, UNAVAILABLE};
use crate::message::{LOST_PREFIX, NOT_RELEASED_PREFIX, PROGRAM_PREFIX};
use crate::process::procfs;
use crate::report::holders::is_held_by;
use crate::text;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use redismutex::Error;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex::unstable::is_quorum;
use redismutex_core::external::Operation;
use redismutex_core::external::RetriedWrite;
use std::fs;
use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// How long to wait for the holder to release. Must exceed the holder's own server timeout.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

const NO_ANSWER: &str = "the background process of `hold` did not finish in time";
const OTHER_TOKEN: &str = "--value: this shell holds the lock, but with another token. Each `hold` \
                           sets REDISMUTEX_VALUE anew; hint: leave --value out";

/// Checks that `release` without options can tell which locks this shell holds.
pub(crate) fn check_held() -> Result<(), Failure> {
    match std::env::var_os(HELD) {
        Some(_) => Ok(()),
        None => Err(Failure::usage(
            "this shell holds no lock from `hold`: name the owner token with --value TOKEN, or use \
             --force to release the lock of any holder",
        )),
    }
}

/// Signals the background process of `hold` that has the owner token `value` (by default, a token
/// of this shell) to release the lock. Returns `false` if there is no such process.
pub(crate) fn signal_holder(key: &[u8], value: Option<&str>) -> Result<bool, Failure> {
    let held = std::env::var(HELD).unwrap_or_default();
    let holder = match value {
        Some(value) => find(key, value),
        None => held.rsplit(' ').find_map(|value| find(key, value)),
    };
    let Some(holder) = holder else { return Ok(false) };
    let (sender, receiver) = mpsc::channel();
    let release = move || {
        // The holder's standard input is the background run's standard error. It reaches EOF when
        // the run has released the lock and exited.
        let errors = fs::File::open(format!("/proc/{holder}/fd/0"));
        let _ = kill(holder, RELEASE_SIGNAL);
        sender.send(errors.and_then(io::read_to_string))
    };
    std::thread::Builder::new().spawn(release).map_err(|error| Failure::no_thread(&error))?;
    let output = receiver.recv_timeout(HOLDER_TIMEOUT);
    // If the pipe cannot be read, the holder has exited. The caller then asks the server.
    let Ok(output) = output.map_err(|_| not_released(key, UNAVAILABLE, NO_ANSWER))? else {
        return Ok(false);
    };
    check_messages(&output)?;
    Ok(true)
}

/// Fails if the background run, which may be another version, reports a loss or a failed release.
fn check_messages(output: &str) -> Result<(), Failure> {
    for message in output.lines().filter_map(|line| line.strip_prefix(PROGRAM_PREFIX)) {
        for (start, code) in [(LOST_PREFIX, LOST), (NOT_RELEASED_PREFIX, UNAVAILABLE)] {
            if message.starts_with(start) {
                return Err(Failure::new(code, message));
            }
        }
    }
    Ok(())
}

fn not_released(key: &[u8], code: u8, cause: &str) -> Failure {
    Failure::new(code, format!("could not release lock {}: {cause}", text::quoted(key)))
}

/// Releases the lock on `key` that `hold` took for this shell.
pub(crate) fn release_shells_lock(mutex: &RedisMutex, key: &[u8]) -> Result<u8, Failure> {
    let not_held =
        not_released(key, LOST, "this shell has no `hold` on the key, or has lost the lock");
    release_by_token(mutex, key, &own_token(mutex, key)?.ok_or(not_held)?)
}

/// The lock's owner token, if a `hold` of this shell has the lock. The token of an enclosing `run`
/// is ignored, because its command would lose the lock.
fn own_token(mutex: &RedisMutex, key: &[u8]) -> Result<Option<String>, Error> {
    let held = std::env::var(HELD).unwrap_or_default();
    let inspection = mutex.inspect(key)?;
    let is_own = |value: &&str| {
        is_held_by(&inspection, value)
            && find(key, value).or_else(|| holder_from_env(value)).is_some()
    };
    Ok(held.rsplit(' ').find(is_own).map(str::to_owned))
}

/// Releases the lock with the owner token `value`. If a background process of `hold` has that
/// token, that process is told to release, because it would treat a direct release as a loss.
pub(crate) fn release_by_token(mutex: &RedisMutex, key: &[u8], value: &str) -> Result<u8, Failure> {
    let is_held = || mutex.inspect(key).map(|inspection| is_held_by(&inspection, value));
    // If the lock is no longer held, the holder may have exited and its PID been reused.
    let holder = match holder_from_env(value) {
        Some(holder) if is_held().unwrap_or(false) => holder,
        _ => return release_without_holder(mutex, key, value),
    };
    let _ = kill(holder, RELEASE_SIGNAL);
    let deadline = Instant::now() + HOLDER_TIMEOUT;
    while is_held()? {
        if Instant::now() >= deadline {
            return Err(not_released(key, UNAVAILABLE, NO_ANSWER));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(0)
}

/// As [`release_by_token`], for a token that no background process of this shell has.
fn release_without_holder(mutex: &RedisMutex, key: &[u8], value: &str) -> Result<u8, Failure> {
    // `value` is empty if the script passed an unset variable to `--value`.
    if !value.is_empty() && adopt_and_release(mutex, key, value)? {
        release_outvoted(mutex, key, value)?;
        return Ok(0);
    }
    match own_token(mutex, key)? {
        Some(_) => Err(not_released(key, LOST, OTHER_TOKEN)),
        None => Err(not_released(key, LOST, "--value: the lock is not held with this token")),
    }
}

/// Releases the lock if it is held by this owner token. Returns whether it was.
pub(crate) fn adopt_and_release(
    mutex: &RedisMutex,
    key: &[u8],
    value: &str,
) -> Result<bool, Error> {
    match mutex.adopt(key, value).and_then(Guard::release) {
        Ok(()) => Ok(true),
        Err(Error::Lost { .. }) => Ok(false),
        Err(mut error) => {
            // The adoption is an acquisition, but the user has asked for a release.
            if let Error::Unavailable { operation, .. } | Error::Denied { operation, .. } =
                &mut error
            {
                *operation = Operation::Release;
            }
            Err(error)
        }
    }
}

/// The adoption in [`adopt_and_release`] ends at a quorum's majority, so a distant server may still
/// have the old token. The others answer that they lack it.
fn release_outvoted(mutex: &RedisMutex, key: &[u8], value: &str) -> Result<(), Error> {
    if is_quorum(mutex) {
        let _ = mutex.write(RetriedWrite::set_lease(key, value, None, redismutex::clock::now())?);
    }
    Ok(())
}

fn holder_from_env(value: &str) -> Option<Pid> {
    let holders = std::env::var(HOLDERS).ok()?;
    let pid = holders.split(' ').find_map(|it| it.strip_prefix(value)?.strip_prefix(':'));
    pid?.parse().ok().map(Pid::from_raw)
}

/// Searches /proc for the holder of this key and owner token.
fn find(key: &[u8], value: &str) -> Option<Pid> {
    let wanted =
        [[KEY.as_bytes(), b"=", key].concat(), [VALUE.as_bytes(), b"=", value.as_bytes()].concat()];
    let is_it = |pid: &i32| {
        let name = procfs::read(*pid, "comm").unwrap_or_default();
        name.trim_ascii() == HOLDER_NAME.to_bytes()
            && procfs::read(*pid, "environ").is_some_and(|all| {
                let has = |wanted: &Vec<u8>| all.split(|byte| *byte == 0).any(|it| it == wanted);
                wanted.iter().all(has)
            })
    };
    procfs::pids().find(is_it).map(Pid::from_raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_released_versions_give_their_exit_codes() {
        let code = |output| check_messages(output).err().map(|failure| failure.code);
        assert_eq!(code("redismutex: the lock was lost: its key was deleted\n"), Some(79));
        assert_eq!(code("redismutex: the lock was lost before the command ended: x\n"), Some(79));
        assert_eq!(code("redismutex: warning: x\nredismutex: not released: x\n"), Some(69));
        assert_eq!(code("redismutex: warning: the lock was lost\nredismutex: released\n"), None);
    }
}
