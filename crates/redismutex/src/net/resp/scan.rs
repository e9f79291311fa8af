//! How far an incomplete value has arrived.
//!
//! Knows lengths only. Nonsense is left to the parser, which names it.

use super::{LONGEST_LINE, MOST_VALUES, length, within_limit};

/// The place in a value at which scanning stopped, counted from the value's first byte.
pub(super) struct Scan {
    /// Begins the line, or the end of a text, that comes next; may lie beyond what has arrived.
    at: usize,
    /// How many bytes from `at` on were searched and hold no end of a line.
    searched: usize,
    /// Whether `at` is behind the last byte of a text.
    behind_text: bool,
    /// Values still to come.
    missing: usize,
    /// The sum of the lengths of all lists so far.
    announced: usize,
}

impl Default for Scan {
    fn default() -> Self {
        Self { at: 0, searched: 0, behind_text: false, missing: 1, announced: 0 }
    }
}

impl Scan {
    /// Goes on through `bytes`, which begin with the value. Returns whether to parse it: because
    /// all of it is there, or because it cannot be right.
    pub(super) fn resume(&mut self, bytes: &[u8]) -> bool {
        while self.missing > 0 || self.behind_text {
            let Some(rest) = bytes.get(self.at..) else { return false };
            if self.behind_text {
                match rest {
                    [b'\r', b'\n', ..] => (self.at, self.behind_text) = (self.at + 2, false),
                    [] | [b'\r'] => return false,
                    _ => return true,
                }
                continue;
            }
            let Some(end) = rest[self.searched..].iter().position(|byte| *byte == b'\n') else {
                self.searched = rest.len();
                return self.searched > LONGEST_LINE;
            };
            let end = self.searched + end;
            (self.at, self.searched) = (self.at + end + 1, 0);
            let line = rest[..end].strip_suffix(b"\r").filter(|_| end <= LONGEST_LINE);
            if !line.is_some_and(|line| self.pass(line)) {
                return true;
            }
        }
        true
    }

    /// Takes one line for read; returns whether it is understood.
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
        // An attribute stands in front of the value that it is about.
        self.missing += usize::from(kind == b'|');
        match length(line) {
            Ok(None) => {}
            Ok(Some(bytes)) if each == 0 => {
                if within_limit(bytes).is_err() {
                    return false;
                }
                self.at += bytes;
                self.behind_text = true;
            }
            Ok(Some(count)) => {
                self.announced = self.announced.saturating_add(count.saturating_mul(each));
                if self.announced > MOST_VALUES {
                    return false;
                }
                self.missing += count * each;
            }
            Err(_) => return false,
        }
        true
    }
}
