//! The form of a line on standard error, and the beginnings that other versions read.
//!
//! `redismutex release` takes its exit code from the lines of the background process of `hold`.
//! After an upgrade the two are different versions, so these constants must never change.

use crate::text;

/// Begins every line. The other prefixes follow it directly.
pub(crate) const PROGRAM_PREFIX: &str = "redismutex: ";
pub(crate) const LOST_PREFIX: &str = "the lock was lost";
pub(crate) const NOT_RELEASED_PREFIX: &str = "not released";

/// One whole line. It escapes control characters, which a cause may bring from a server or a path.
pub(crate) fn line(sentence: &str) -> String {
    format!("{PROGRAM_PREFIX}{}\n", text::escaped(sentence))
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
