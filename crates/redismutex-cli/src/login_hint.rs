//! Explains a failed login by what `--password-file` held, which the library's error cannot know.

use redismutex::Error;
use redismutex_core::sync::{Mutex, lock};

/// The name of the file, if it held no password when it was last read.
static EMPTY_FILE: Mutex<Option<String>> = Mutex::new(None);

pub(crate) fn set_empty_file(name: Option<String>) {
    *lock(&EMPTY_FILE) = name;
}

/// The cause and the remedy, if `error` is a login that failed because the file was empty.
pub(crate) fn blame_empty_file(error: &Error) -> Option<String> {
    let Error::Denied { cause, .. } = error else { return None };
    if !cause.fault().is_refused_login() {
        return None;
    }
    let code = cause.code()?;
    let name = lock(&EMPTY_FILE).clone()?;
    Some(format!(
        "{name} is empty, but the server needs a password ({code}): write it into the file"
    ))
}
