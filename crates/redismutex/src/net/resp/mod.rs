//! Reading RESP, both versions, out of the pieces in which a socket delivers it.
//!
//! Knows the syntax. Must not know sockets, nor what a reply means. Not the client crate's parser:
//! that is general and long, and after a wait it would run with a cold cache (decision 7).

mod scan;

use self::scan::Scan;
use std::io::{self, ErrorKind};

/// One value, as it lies in the buffer.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value<'a> {
    Nil,
    Int(i64),
    Text(&'a [u8]),
    /// A map is a list of keys and values in turn.
    List(Vec<Value<'a>>),
    /// A server's error: its code, a space, what it says.
    Error(&'a [u8]),
    /// Sent without having been asked for.
    Push(Vec<Value<'a>>),
}

/// Deeper than any reply that we ask for.
const MAX_DEPTH: u32 = 16;
/// A read is offered no less room than this.
const READ_ROOM_BYTES: usize = 16 * 1024;
/// No more is kept for the next reply than this.
const KEPT_ROOM_BYTES: usize = 4 * READ_ROOM_BYTES;
/// Whatever may be long has a length in front of it.
pub(super) const LONGEST_LINE: usize = 64 * 1024;
/// No reply that we ask for comes near it.
const LARGEST_REPLY_MIB: usize = 64;
const LARGEST_REPLY_BYTES: usize = LARGEST_REPLY_MIB * 1024 * 1024;
/// A value takes ten times more memory than its shortest encoding, so their number has a limit of
/// its own. The largest reply that we ask for is CLUSTER SLOTS with 16 384 ranges.
pub(super) const MOST_VALUES: usize = 1_000_000;
/// No room is set aside for more values than these before they are there.
const MOST_VALUES_AHEAD: usize = 64;

/// What has been read and not been taken out yet.
#[derive(Default)]
pub(super) struct Buffer {
    bytes: Vec<u8>,
    /// Where what was not taken out begins and ends.
    begin: usize,
    end: usize,
    /// Set while the value at `begin` is incomplete.
    scan: Option<Scan>,
}

impl Buffer {
    /// Reads once. Gives the number of bytes and whether there was room for more.
    pub(super) fn fill(
        &mut self,
        read: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<(usize, bool)> {
        if self.begin == self.end {
            (self.begin, self.end) = (0, 0);
            // After something uncommonly large.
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
    /// A small reply arrives at once and is parsed at once. A value that is incomplete is not
    /// parsed again at each piece: a scan, which goes on where it stopped, tells when that is
    /// worthwhile.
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
            Err(Stop::NotYet) => {
                // An empty buffer, as after each reply, waits for a new value.
                self.scan = (self.begin < self.end).then(Scan::default);
                Ok(None)
            }
            Err(Stop::Nonsense(what)) => Err(refusal(what)),
        }
    }

    /// Whether the value that was incomplete has arrived, or has turned out to be wrong.
    #[cold]
    fn is_worth_parsing(&mut self) -> io::Result<bool> {
        let bytes = &self.bytes[self.begin..self.end];
        if self.scan.as_mut().is_none_or(|scan| scan.resume(bytes)) {
            return Ok(true);
        }
        within_limit(bytes.len()).map(|()| false).map_err(refusal)
    }
}

#[cold]
fn refusal(what: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}

pub(super) fn within_limit(bytes: usize) -> Result<(), String> {
    if bytes <= LARGEST_REPLY_BYTES {
        return Ok(());
    }
    Err(too_large(bytes))
}

#[cold]
fn too_large(bytes: usize) -> String {
    format!("a reply of {bytes} bytes or more, the limit is {LARGEST_REPLY_MIB} MiB")
}

/// Why there is no value.
pub(super) enum Stop {
    NotYet,
    Nonsense(String),
}

/// `what` never quotes the input: it may hold an owner token or an echoed password.
#[cold]
fn nonsense(what: &str) -> Stop {
    Stop::Nonsense(format!("the reply is not RESP: {what} (is another service on this port?)"))
}

struct Cursor<'a> {
    rest: &'a [u8],
    /// The sum of the lengths of all lists so far.
    announced: usize,
}

impl<'a> Cursor<'a> {
    fn value(&mut self, depth: u32) -> Result<Value<'a>, Stop> {
        if depth > MAX_DEPTH {
            return Err(nonsense(&format!("lists in lists, more than {MAX_DEPTH} deep")));
        }
        let line = self.line()?;
        let Some((&kind, line)) = line.split_first() else {
            return Err(nonsense("an empty line"));
        };
        Ok(match kind {
            b'+' | b',' | b'(' => Value::Text(line),
            b'-' => Value::Error(line),
            b':' => Value::Int(number(line)?),
            b'_' if line.is_empty() => Value::Nil,
            b'#' if matches!(line, b"t" | b"f") => Value::Int((line == b"t").into()),
            b'$' => self.text(line)?.map_or(Value::Nil, Value::Text),
            b'!' => self.text(line)?.map_or(Value::Nil, Value::Error),
            // Three letters and a colon say of what kind it is.
            b'=' => {
                self.text(line)?.map_or(Value::Nil, |text| Value::Text(&text[text.len().min(4)..]))
            }
            b'*' | b'~' => self.list(line, 1, depth)?.map_or(Value::Nil, Value::List),
            b'%' => self.list(line, 2, depth)?.map_or(Value::Nil, Value::List),
            b'>' => self.list(line, 1, depth)?.map_or(Value::Nil, Value::Push),
            b'|' => {
                // Says something about the value that follows.
                self.list(line, 2, depth)?;
                self.value(depth + 1)?
            }
            b'H' if line.starts_with(b"TTP/") => return Err(nonsense("it is HTTP")),
            _ => return Err(nonsense("a value of an unknown type")),
        })
    }

    fn line(&mut self) -> Result<&'a [u8], Stop> {
        let Some(end) = self.rest.iter().take(LONGEST_LINE + 1).position(|byte| *byte == b'\n')
        else {
            let endless = self.rest.len() > LONGEST_LINE;
            return Err(if endless { nonsense("a line without end") } else { Stop::NotYet });
        };
        let line = &self.rest[..end];
        self.rest = &self.rest[end + 1..];
        line.strip_suffix(b"\r").ok_or_else(|| nonsense("a line that does not end with CRLF"))
    }

    /// A text of the length in `line`; `None` where that is -1.
    fn text(&mut self, line: &[u8]) -> Result<Option<&'a [u8]>, Stop> {
        let Some(length) = length(line)? else {
            return Ok(None);
        };
        within_limit(length).map_err(Stop::Nonsense)?;
        let (text, rest) = self.rest.split_at_checked(length).ok_or(Stop::NotYet)?;
        let (end, rest) = rest.split_at_checked(2).ok_or(Stop::NotYet)?;
        if end != b"\r\n" {
            return Err(nonsense("a text that does not end where it should"));
        }
        self.rest = rest;
        Ok(Some(text))
    }

    /// As many values as `line` says, times `each`; `None` where that is -1.
    fn list(
        &mut self,
        line: &[u8],
        each: usize,
        depth: u32,
    ) -> Result<Option<Vec<Value<'a>>>, Stop> {
        let Some(length) = length(line)? else {
            return Ok(None);
        };
        let count = length.saturating_mul(each);
        self.announced = self.announced.saturating_add(count);
        if self.announced > MOST_VALUES {
            let what = format!("a reply of {} values, the limit is {MOST_VALUES}", self.announced);
            return Err(Stop::Nonsense(what));
        }
        let mut values = Vec::with_capacity(count.min(MOST_VALUES_AHEAD));
        for _ in 0..count {
            values.push(self.value(depth + 1)?);
        }
        Ok(Some(values))
    }
}

fn number(line: &[u8]) -> Result<i64, Stop> {
    let number = std::str::from_utf8(line).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| nonsense("a malformed number"))
}

pub(super) fn length(line: &[u8]) -> Result<Option<usize>, Stop> {
    match number(line)? {
        -1 => Ok(None),
        length => usize::try_from(length).map(Some).map_err(|_| nonsense("a negative length")),
    }
}

#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;
