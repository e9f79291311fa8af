//! Decides when a command gives up a login that has worked before.
//!
//! The library retries such a login without limit. But a command that cannot read a new password
//! needs a restart, which its supervisor performs only after an exit. So it retries for 10 s, in
//! which a restarted server may get its ACL users back. A wait whose length the user has set is
//! never cut short, but ends with the same exit code.

use super::password;
use crate::args::ServerArgs;
use crate::exit::{self, Failure};
use redismutex::{Cause, Error};
use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, lock};
use std::time::{Duration, Instant};

const RETRIED_FOR: Duration = Duration::from_secs(10);

/// Times the refusals that follow each other without any other outcome between them.
pub(crate) struct RefusedLogin {
    has_password_source: bool,
    since: Mutex<Option<Instant>>,
}

impl RefusedLogin {
    pub(crate) fn new(args: &ServerArgs) -> Self {
        Self { has_password_source: args.has_password_source(), since: Mutex::default() }
    }

    /// Takes the outcome of the latest try, and returns whether the command is to give up.
    pub(crate) fn gives_up(&self, is_refused: bool) -> bool {
        let can_change = self.has_password_source && password::can_change();
        let mut since = lock(&self.since);
        if !is_refused || can_change {
            *since = None;
            return false;
        }
        since.get_or_insert_with(Instant::now).elapsed() >= RETRIED_FOR
    }

    /// Takes the fault of a wait, and returns the error's text if the command is to give up.
    pub(crate) fn ends_wait(&self, fault: Option<&Fault>) -> Option<String> {
        let refusal = fault.filter(|it| it.is_refused_login());
        if !self.gives_up(refusal.is_some()) {
            return None;
        }
        refusal.map(|refusal| with_remedy(&refusal.to_string()))
    }

    /// Blames the outage that has ended a wait on the login, if that has been refused for too long.
    pub(crate) fn judge_outage(&self, failure: Failure) -> Failure {
        // The last try may have had no time to hear the refusal again.
        if self.time_left() == Some(Duration::ZERO) {
            return Failure::new(exit::OTHER, with_remedy(&failure.message));
        }
        failure
    }

    /// The time until the command gives up; `None` unless it is being refused.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        lock(&self.since).map(|since| RETRIED_FOR.saturating_sub(since.elapsed()))
    }
}

/// Why the server is unavailable, if that is what `error` says.
pub(crate) fn outage_cause(error: &Error) -> Option<&Cause> {
    match error {
        Error::Unavailable { cause, .. } => Some(cause),
        _ => None,
    }
}

pub(crate) fn with_remedy(refusal: &str) -> String {
    format!(
        "the login has failed for {}s (a new password needs a restart, or a --password-file that \
         can be read again): {refusal}",
        RETRIED_FOR.as_secs()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_has_no_time_limit_with_a_password_command() {
        for (password_command, has_limit) in [(Some("token".into()), false), (None, true)] {
            let login = RefusedLogin::new(&ServerArgs { password_command, ..Default::default() });
            assert!(!login.gives_up(true));
            assert_eq!(login.time_left().is_some(), has_limit);
        }
    }
}
