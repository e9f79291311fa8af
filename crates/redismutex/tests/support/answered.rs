//! `try_acquire` for tests that keep the default `reply_timeout`, because a server is silent.

use redismutex::Error;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::eventually;

pub(crate) trait TryUntilAnswered {
    /// The server's answer to `try_acquire`, which by itself waits only `reply_timeout`.
    fn try_until_answered(&self, key: impl AsRef<[u8]>) -> Result<Option<Guard>, Error>;
}

impl TryUntilAnswered for RedisMutex {
    fn try_until_answered(&self, key: impl AsRef<[u8]>) -> Result<Option<Guard>, Error> {
        let mut tried = Ok(None);
        eventually(|| {
            tried = self.try_acquire(&key);
            !tried.as_ref().is_err_and(|error| is_timeout(&error.to_string()))
        });
        tried
    }
}

fn is_timeout(message: &str) -> bool {
    message.contains("no reply from")
        || message.ends_with("in time")
        || message.contains(" in time: ")
        || message.contains(" in time; ")
}
