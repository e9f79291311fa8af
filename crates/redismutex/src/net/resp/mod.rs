//! An incremental parser for RESP2 and RESP3.
//!
//! The parser is hand-written to keep its code small, because it runs with a cold CPU cache after
//! each wait (decision 7).

mod scan;

use self::scan::FrameScan;
use std::io::{self, ErrorKind};

/// A RESP value that borrows from the input.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value<'a> {
    Nil,
    Int(i64),
    Text(&'a [u8]),
    /// An array, a set, or a map as alternating keys and values.
    List(Vec<Value<'a>>),
    /// An error reply: the code, a space and the message.
    Error(&'a [u8]),
    Push(Vec<Value<'a>>),
}

/// The limit for nested lists. No expected reply is this deep.
const MAX_DEPTH: u32 = 16;
const READ_ROOM_BYTES: usize = 16 * 1024;
/// An empty buffer shrinks to this size.
const KEPT_ROOM_BYTES: usize = 4 * READ_ROOM_BYTES;
/// Valid lines are far shorter than this, because long values are sent with a length prefix.
pub(super) const MAX_LINE_BYTES: usize = 64 * 1024;
const MAX_REPLY_MIB: usize = 64;
const MAX_REPLY_BYTES: usize = MAX_REPLY_MIB * 1024 * 1024;
/// Limits the values in one reply, as each takes ten times more memory than its shortest encoding.
/// The largest reply that we ask for is `CLUSTER SLOTS` with 16 384 ranges.
pub(super) const MAX_VALUES: usize = 1_000_000;
/// Caps the preallocation for a list, whose announced length cannot be trusted.
const MAX_PREALLOCATED: usize = 64;

/// Collects bytes from the socket until they form complete RESP values.
#[derive(Default)]
pub(super) struct Buffer {
    bytes: Vec<u8>,
    /// `begin..end` is the unparsed input.
    begin: usize,
    end: usize,
    /// Set while the value at `begin` is incomplete.
    scan: Option<FrameScan>,
}

impl Buffer {
    /// Whether the unparsed input begins a value that is no push message.
    pub(super) fn has_partial_reply(&self) -> bool {
        self.bytes[self.begin..self.end].first().is_some_and(|marker| *marker != b'>')
    }

    /// Calls `read` once. Returns the number of bytes, and whether space was left over.
    pub(super) fn fill(
        &mut self,
        read: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<(usize, bool)> {
        if self.begin == self.end {
            (self.begin, self.end) = (0, 0);
            // Frees the memory of an unusually large reply.
            self.bytes.truncate(KEPT_ROOM_BYTES);
            self.bytes.shrink_to(KEPT_ROOM_BYTES);
        }
        if self.bytes.len() - self.end < READ_ROOM_BYTES {
            if self.begin > 0 {
                self.bytes.copy_within(self.begin..self.end, 0);
                (self.begin, self.end) = (0, self.end - self.begin);
            }
            self.bytes.resize(self.bytes.len().max(self.end + READ_ROOM_BYTES), 0);
        }
        let count = read(&mut self.bytes[self.end..])?;
        self.end += count;
        Ok((count, self.end < self.bytes.len()))
    }

    /// The next value, once all of it has arrived.
    ///
    /// To avoid parsing an incomplete value again after each read, a resumable [`FrameScan`] looks
    /// for its end.
    pub(super) fn next(&mut self) -> io::Result<Option<Value<'_>>> {
        if self.scan.is_some() && !self.is_worth_parsing()? {
            return Ok(None);
        }
        let mut cursor = Cursor { rest: &self.bytes[self.begin..self.end], announced: 0 };
        match cursor.value(0) {
            Ok(value) => {
                self.begin = self.end - cursor.rest.len();
                self.scan = None;
                Ok(Some(value))
            }
            Err(ParseError::Incomplete) => {
                self.scan = (self.begin < self.end).then(FrameScan::default);
                Ok(None)
            }
            Err(ParseError::Malformed(what)) => Err(invalid_data(what)),
        }
    }

    /// Whether the incomplete value is now complete, or has turned out to be malformed.
    #[cold]
    fn is_worth_parsing(&mut self) -> io::Result<bool> {
        let bytes = &self.bytes[self.begin..self.end];
        if self.scan.as_mut().is_none_or(|scan| scan.resume(bytes)) {
            return Ok(true);
        }
        within_limit(bytes.len()).map(|()| false).map_err(invalid_data)
    }
}

#[cold]
fn invalid_data(what: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}

pub(super) fn within_limit(bytes: usize) -> Result<(), String> {
    if bytes <= MAX_REPLY_BYTES {
        return Ok(());
    }
    Err(too_large(bytes))
}

#[cold]
fn too_large(bytes: usize) -> String {
    format!("a reply of {bytes} bytes or more, the limit is {MAX_REPLY_MIB} MiB")
}

pub(super) enum ParseError {
    Incomplete,
    Malformed(String),
}

/// `what` must not quote the input, which may hold an owner token or an echoed password.
#[cold]
fn malformed(what: &str) -> ParseError {
    ParseError::Malformed(format!(
        "the reply is not RESP: {what} (is another service on this port?)"
    ))
}

struct Cursor<'a> {
    rest: &'a [u8],
    /// The sum of the lengths of all lists so far.
    announced: usize,
}

impl<'a> Cursor<'a> {
    fn value(&mut self, depth: u32) -> Result<Value<'a>, ParseError> {
        if depth > MAX_DEPTH {
            return Err(malformed(&format!("lists in lists, more than {MAX_DEPTH} deep")));
        }
        let line = self.line()?;
        let Some((&kind, line)) = line.split_first() else {
            return Err(malformed("an empty line"));
        };
        Ok(match kind {
            b'+' | b',' | b'(' => Value::Text(line),
            b'-' => Value::Error(line),
            b':' => Value::Int(number(line)?),
            b'_' if line.is_empty() => Value::Nil,
            b'#' if matches!(line, b"t" | b"f") => Value::Int((line == b"t").into()),
            b'$' => self.text(line)?.map_or(Value::Nil, Value::Text),
            b'!' => self.text(line)?.map_or(Value::Nil, Value::Error),
            // A verbatim string begins with its format, such as `txt:`.
            b'=' => {
                self.text(line)?.map_or(Value::Nil, |text| Value::Text(&text[text.len().min(4)..]))
            }
            b'*' | b'~' => self.list(line, 1, depth)?.map_or(Value::Nil, Value::List),
            b'%' => self.list(line, 2, depth)?.map_or(Value::Nil, Value::List),
            b'>' => self.list(line, 1, depth)?.map_or(Value::Nil, Value::Push),
            b'|' => {
                // Skip the attribute, and return the value that follows it.
                self.list(line, 2, depth)?;
                self.value(depth + 1)?
            }
            b'H' if line.starts_with(b"TTP/") => return Err(malformed("it is HTTP")),
            _ => return Err(malformed("a value of an unknown type")),
        })
    }

    fn line(&mut self) -> Result<&'a [u8], ParseError> {
        let end = match self.rest.iter().take(MAX_LINE_BYTES + 1).position(|byte| *byte == b'\n') {
            Some(end) => end,
            None if self.rest.len() > MAX_LINE_BYTES => {
                return Err(malformed("a line without end"));
            }
            None => return Err(ParseError::Incomplete),
        };
        let line = &self.rest[..end];
        self.rest = &self.rest[end + 1..];
        line.strip_suffix(b"\r").ok_or_else(|| malformed("a line that does not end with CRLF"))
    }

    /// Parses a bulk string of the length in `line`. `None` for length -1.
    fn text(&mut self, line: &[u8]) -> Result<Option<&'a [u8]>, ParseError> {
        let Some(length) = length(line)? else {
            return Ok(None);
        };
        within_limit(length).map_err(ParseError::Malformed)?;
        let (text, rest) = self.rest.split_at_checked(length).ok_or(ParseError::Incomplete)?;
        let (end, rest) = rest.split_at_checked(2).ok_or(ParseError::Incomplete)?;
        if end != b"\r\n" {
            return Err(malformed("a text that does not end where it should"));
        }
        self.rest = rest;
        Ok(Some(text))
    }

    /// Parses `each` values for every element that `line` announces. `None` for length -1.
    fn list(
        &mut self,
        line: &[u8],
        each: usize,
        depth: u32,
    ) -> Result<Option<Vec<Value<'a>>>, ParseError> {
        let Some(length) = length(line)? else {
            return Ok(None);
        };
        let count = length.saturating_mul(each);
        self.announced = self.announced.saturating_add(count);
        if self.announced > MAX_VALUES {
            let what = format!("a reply of {} values, the limit is {MAX_VALUES}", self.announced);
            return Err(ParseError::Malformed(what));
        }
        let mut values = Vec::with_capacity(count.min(MAX_PREALLOCATED));
        for _ in 0..count {
            values.push(self.value(depth + 1)?);
        }
        Ok(Some(values))
    }
}

fn number(line: &[u8]) -> Result<i64, ParseError> {
    let number = std::str::from_utf8(line).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| malformed("a malformed number"))
}

pub(super) fn length(line: &[u8]) -> Result<Option<usize>, ParseError> {
    match number(line)? {
        -1 => Ok(None),
        length => usize::try_from(length).map(Some).map_err(|_| malformed("a negative length")),
    }
}

#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;
