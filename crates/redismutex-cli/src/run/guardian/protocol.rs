//! What the program and its guardian say to each other: words that end with a zero byte.
//!
//! Knows how they are written. Must not know what comes of them.

use redismutex_core::Instant;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use std::ffi::{OsStr, OsString};
use std::io::Write as _;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// A moment on a clock that all processes of the machine share, and that goes on while the machine
/// sleeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BootInstant(Instant);

impl BootInstant {
    pub(crate) fn now() -> Self {
        Self(redismutex::clock::now())
    }

    pub(crate) fn after(self, span: Duration) -> Self {
        Self(self.0 + span)
    }

    /// What is left until then.
    pub(crate) fn left(self) -> Duration {
        Self::now().0.until(self.0)
    }
}

/// What the program tells the guardian.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// The file to run, then its name as the user called it, then each argument.
    Argument(OsString),
    /// `NAME=value`, for the environment of the command.
    Environment(OsString),
    /// The lock is ours until then: start the command.
    Start(BootInstant),
    /// The lease was renewed: it lasts until then.
    Lease(BootInstant),
    /// The lock is lost before its time.
    Lost,
    /// This signal came to the program.
    Signal(i32),
    /// The program has looked whether this signal came. If so, it has told before.
    SignalChecked(i32),
}

/// What the guardian tells the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// The command could not be started: an error of the system.
    NotStarted(i32),
    /// The command runs.
    Started,
    /// The lease had ended when the command was to begin: it did not.
    TooLate,
    /// This signal came to the guardian: did it come to the program, too?
    CheckSignal(i32),
    /// It has ended, with this status of the system.
    Ended(i32),
    /// This signal could not be sent to it: it runs as another user.
    Refused(i32),
    /// The lock is lost, and what was ordered for that is done; `false`: the command runs as
    /// another user and cannot be told.
    Lost(bool),
    /// Nothing that was told to end is left. The last word.
    Done,
}

/// A word on the line.
pub(crate) trait Message: Sized {
    fn write(&self) -> (u8, Vec<u8>);
    fn read(kind: u8, rest: &[u8]) -> Option<Self>;
}

impl Message for Request {
    fn write(&self) -> (u8, Vec<u8>) {
        match self {
            Self::Argument(message) => (b'a', message.as_bytes().to_vec()),
            Self::Environment(pair) => (b'e', pair.as_bytes().to_vec()),
            Self::Start(end) => (b's', number(end.0.0)),
            Self::Lease(end) => (b'l', number(end.0.0)),
            Self::Lost => (b'x', Vec::new()),
            Self::Signal(signal) => (b'k', number(signal)),
            Self::SignalChecked(signal) => (b'q', number(signal)),
        }
    }

    fn read(kind: u8, rest: &[u8]) -> Option<Self> {
        Some(match kind {
            b'a' => Self::Argument(OsString::from_vec(rest.to_vec())),
            b'e' => Self::Environment(OsString::from_vec(rest.to_vec())),
            b's' => Self::Start(BootInstant(Instant(parse(rest)?))),
            b'l' => Self::Lease(BootInstant(Instant(parse(rest)?))),
            b'x' => Self::Lost,
            b'k' => Self::Signal(parse(rest)?),
            b'q' => Self::SignalChecked(parse(rest)?),
            _ => return None,
        })
    }
}

impl Message for Notice {
    fn write(&self) -> (u8, Vec<u8>) {
        match self {
            Self::NotStarted(error) => (b'n', number(error)),
            Self::Started => (b's', Vec::new()),
            Self::TooLate => (b't', Vec::new()),
            Self::CheckSignal(signal) => (b'q', number(signal)),
            Self::Ended(status) => (b'e', number(status)),
            Self::Refused(signal) => (b'r', number(signal)),
            Self::Lost(told) => (b'x', number(told)),
            Self::Done => (b'd', Vec::new()),
        }
    }

    fn read(kind: u8, rest: &[u8]) -> Option<Self> {
        Some(match kind {
            b'n' => Self::NotStarted(parse(rest)?),
            b's' => Self::Started,
            b't' => Self::TooLate,
            b'q' => Self::CheckSignal(parse(rest)?),
            b'e' => Self::Ended(parse(rest)?),
            b'r' => Self::Refused(parse(rest)?),
            b'x' => Self::Lost(parse(rest)?),
            b'd' => Self::Done,
            _ => return None,
        })
    }
}

fn number(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

fn parse<T: std::str::FromStr>(bytes: &[u8]) -> Option<T> {
    OsStr::from_bytes(bytes).to_str()?.parse().ok()
}

/// Sends words. `false`: the other side is gone, or has not read for a long time.
pub(crate) fn send<W: Message>(mut socket: &UnixStream, messages: &[W]) -> bool {
    let mut bytes = Vec::new();
    for message in messages {
        let (kind, rest) = message.write();
        bytes.push(kind);
        bytes.extend(rest);
        bytes.push(0);
    }
    socket.write_all(&bytes).is_ok()
}

/// The words that come from the other side.
pub(crate) struct MessageReader {
    socket: UnixStream,
    /// The beginning of a word whose end has not come yet.
    partial: Vec<u8>,
}

impl MessageReader {
    pub(crate) fn new(socket: UnixStream) -> Self {
        Self { socket, partial: Vec::new() }
    }

    pub(crate) fn socket(&self) -> &UnixStream {
        &self.socket
    }

    /// What has come. `None`: the other side is gone, and has said all.
    pub(crate) fn read<W: Message>(&mut self) -> Option<Vec<W>> {
        let mut bytes = [0; 4096];
        let count = match recv(&self.socket, &mut bytes, RecvFlags::DONTWAIT) {
            Ok((0, _)) => return None,
            Ok((count, _)) => count,
            Err(Errno::AGAIN | Errno::INTR) => 0,
            Err(_) => return None,
        };
        self.partial.extend(&bytes[..count]);
        let end = self.partial.iter().rposition(|byte| *byte == 0).map_or(0, |at| at + 1);
        let whole: Vec<u8> = self.partial.drain(..end).collect();
        let messages = whole.split(|byte| *byte == 0);
        Some(messages.filter_map(|message| W::read(*message.first()?, &message[1..])).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_arrive_as_they_were_sent() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let pair = OsString::from_vec(b"REDISMUTEX_KEY=caf\xe9 \n= x".to_vec());
        let end = BootInstant::now().after(Duration::from_secs(7));
        let requests = || {
            [
                Request::Environment(pair.clone()),
                Request::Start(end),
                Request::Signal(64),
                Request::Lost,
            ]
        };
        assert!(send(&ours, &requests()));
        let notices = [Notice::Ended(256), Notice::Refused(15), Notice::Done];
        assert!(send(&theirs, &notices));
        let (mut ours, mut theirs) = (MessageReader::new(ours), MessageReader::new(theirs));
        assert_eq!(ours.read::<Notice>(), Some(notices.to_vec()));
        assert_eq!(ours.read::<Notice>(), Some(Vec::new()));
        drop(ours);
        assert_eq!(theirs.read::<Request>(), Some(requests().into()));
        assert_eq!(theirs.read::<Request>(), None);
    }
}
