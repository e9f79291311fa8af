//! Reads INFO for a check, and words the warning if the server refuses a command.

use super::{Finding, string_of};
use crate::exit::fault_of;
use redismutex::Error;
use redismutex::blocking::Server;
use redismutex_core::protocol::Fault;
use redismutex_core::protocol::failover::info_field;

/// The warning for a check that could not run because `command` failed.
pub(super) fn unchecked(check: &'static str, command: &str, error: &Error) -> Finding {
    let mut why = error.to_string();
    // The library's advice for NOPERM is about locks, and does not apply here.
    if fault_of(error).is_some_and(Fault::is_acl_denial) {
        why = format!("this user may not run {command}");
    }
    Finding::warning(check, format!("could not be checked: {why}"))
}

pub(super) struct InfoReply(pub(super) String);

impl InfoReply {
    /// Runs `INFO name`. The error is the warning to report for `check`.
    pub(super) fn section(
        server: &Server,
        name: &str,
        check: &'static str,
    ) -> Result<Self, Finding> {
        let reply = server.command(&["INFO", name]).map_err(|it| unchecked(check, "INFO", &it))?;
        let problem = "could not be checked: the reply is not a string";
        string_of(&reply).map(Self).ok_or_else(|| Finding::warning(check, problem))
    }

    pub(super) fn field(&self, name: &str) -> Option<&str> {
        info_field(&self.0, &format!("{name}:"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        let info = InfoReply("# Memory\r\nmaxmemory_policy:noeviction\r\nmaxmemory:0\r\n".into());
        assert_eq!(info.field("maxmemory"), Some("0"));
        assert_eq!(info.field("max"), None);
    }
}
