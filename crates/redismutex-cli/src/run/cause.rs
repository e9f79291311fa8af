//! The cause of a library's error, for a message that names the operation and the lock itself.

use crate::args::RunArgs;
use crate::{login_hint, text};
use redismutex::Error;

/// With `--also`, the cause begins with the key that it is about.
pub(super) fn cause_of(error: &Error, args: &RunArgs) -> String {
    let cause = match error {
        Error::Unavailable { cause, .. } | Error::Denied { cause, .. } => {
            login_hint::blame_empty_file(error).unwrap_or_else(|| cause.to_string())
        }
        Error::Config { message, .. } => message.clone(),
        _ => return error.to_string(),
    };
    match error.key() {
        Some(key) if !args.also.is_empty() => format!("{}: {cause}", text::quoted(key.as_bytes())),
        _ => cause,
    }
}
