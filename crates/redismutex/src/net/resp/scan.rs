//! Finds the end of a RESP value that arrives in pieces.
//!
//! The scan only follows lengths. Reporting malformed input is left to the parser.

use super::{MAX_LINE_BYTES, MAX_VALUES, length, within_limit};

/// The progress of the search for a value's end. Offsets count from the value's first byte.
pub(super) struct FrameScan {
    /// The offset of the next line, or of a bulk string's CRLF. May exceed the input so far.
    at: usize,
    /// How many bytes after `at` are known to contain no newline.
    searched: usize,
    /// Whether `at` points to the CRLF of a bulk string.
    after_bulk: bool,
    /// Values still to come.
    missing: usize,
    /// The sum of the lengths of all lists so far.
    announced: usize,
}

impl Default for FrameScan {
    fn default() -> Self {
        Self { at: 0, searched: 0, after_bulk: false, missing: 1, announced: 0 }
    }
}

impl FrameScan {
    /// Continues the scan of `bytes`, which begin with the value. Returns whether the value is
    /// complete or malformed, and so worth parsing.
    pub(super) fn resume(&mut self, bytes: &[u8]) -> bool {
        while self.missing > 0 || self.after_bulk {
            let Some(rest) = bytes.get(self.at..) else { return false };
            if self.after_bulk {
                match rest {
                    [b'\r', b'\n', ..] => {
                        self.at += 2;
                        self.after_bulk = false;
                    }
                    [] | [b'\r'] => return false,
                    _ => return true,
                }
                continue;
            }
            let Some(end) = rest[self.searched..].iter().position(|byte| *byte == b'\n') else {
                self.searched = rest.len();
                return self.searched > MAX_LINE_BYTES;
            };
            let end = self.searched + end;
            self.at += end + 1;
            self.searched = 0;
            let line = if end <= MAX_LINE_BYTES { rest[..end].strip_suffix(b"\r") } else { None };
            if !line.is_some_and(|line| self.pass(line)) {
                return true;
            }
        }
        true
    }

    /// Updates the counters for one line. Returns whether the line is valid.
    fn pass(&mut self, line: &[u8]) -> bool {
        let Some((&kind, line)) = line.split_first() else { return false };
        self.missing -= 1;
        let each = match kind {
            b'+' | b'-' | b':' | b',' | b'(' | b'_' | b'#' => return true,
            b'$' | b'!' | b'=' => 0,
            b'*' | b'~' | b'>' => 1,
            b'%' | b'|' => 2,
            _ => return false,
        };
        // An attribute is followed by the value that it describes.
        self.missing += usize::from(kind == b'|');
        match length(line) {
            Ok(None) => {}
            Ok(Some(bytes)) if each == 0 => {
                if within_limit(bytes).is_err() {
                    return false;
                }
                self.at += bytes;
                self.after_bulk = true;
            }
            Ok(Some(count)) => {
                self.announced = self.announced.saturating_add(count.saturating_mul(each));
                if self.announced > MAX_VALUES {
                    return false;
                }
                self.missing += count * each;
            }
            Err(_) => return false,
        }
        true
    }
}
