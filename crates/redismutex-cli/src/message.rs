//! The form of a line on standard error, and the beginnings that other versions read.
//!
//! `redismutex release` takes its exit code from the lines of the background process of `hold`.
//! After an upgrade the two are different versions, so the prefixes must never change.

use crate::text;

/// Begins every line. The other prefixes follow it directly.
pub(crate) const PROGRAM_PREFIX: &str = "redismutex: ";
pub(crate) const LOST_PREFIX: &str = "the lock was lost";
pub(crate) const NOT_RELEASED_PREFIX: &str = "not released";

/// The only message of several lines. No other version reads it.
pub(crate) const NO_SERVER: &str = "which server? Choose one:
  --url redis://HOST:6379/0              for this command
  export REDISMUTEX_URL=redis://HOST/0   for all (REDIS_URL is read, too)
  --local                                a private server on this machine, started on demand";

/// One whole line. It escapes control characters, which a cause may bring from a server or a path.
pub(crate) fn line(sentence: &str) -> String {
    match sentence {
        NO_SERVER => format!("{PROGRAM_PREFIX}{NO_SERVER}\n"),
        _ => format!("{PROGRAM_PREFIX}{}\n", text::escaped(sentence)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_begin_as_released_versions_expect() {
        assert_eq!(line(LOST_PREFIX), "redismutex: the lock was lost\n");
        assert_eq!(line(NOT_RELEASED_PREFIX), "redismutex: not released\n");
    }

    #[test]
    fn sentence_cannot_start_another_line_or_steer_a_terminal() {
        assert_eq!(line("a\r\n\x1b[2J"), "redismutex: a\\r\\n\\u{1b}[2J\n");
    }
}
