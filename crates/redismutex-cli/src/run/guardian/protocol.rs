//! The messages between supervisor and guardian: a type byte, a payload and a NUL.

use crate::process::Refusal;
use redismutex_core::Instant;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use std::ffi::{OsStr, OsString};
use std::io::Write as _;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// An instant on `CLOCK_BOOTTIME`, which all processes share and which runs during suspend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BootInstant(Instant);

impl BootInstant {
    pub(crate) fn now() -> Self {
        Self(redismutex::clock::now())
    }

    pub(crate) fn after(self, span: Duration) -> Self {
        Self(self.0 + span)
    }

    pub(crate) fn left(self) -> Duration {
        Self::now().0.until(self.0)
    }
}

/// The last moment at which the command may run under a lease that is not renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline {
    /// How long the deadline follows the instant of [`Request::Start`] or [`Request::Lease`].
    pub(crate) grace: Duration,
    /// The signal at the deadline: SIGKILL, or one at which the command kills its own work.
    pub(crate) signal: i32,
}

/// A message from the supervisor to the guardian.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// One word of the command line: first the executable, then `argv[0]`, then each argument.
    Argument(OsString),
    /// `NAME=value`, for the environment of the command, or `NAME` to remove that variable.
    Environment(OsString),
    /// Comes before `Start`, unless `kill_after` alone says when SIGKILL follows SIGTERM.
    Deadline(Deadline),
    /// Start the command. The lease counts as lost at this instant.
    Start(BootInstant),
    /// The lease was renewed until this instant.
    Lease(BootInstant),
    /// The lock was lost before the end of the lease.
    Lost,
    /// The supervisor received this signal.
    Signal(i32),
    /// Replies to [`GuardianMessage::CheckSignal`]. If the supervisor got the signal, `Signal` came
    /// first.
    SignalChecked(i32),
}

/// A message from the guardian to the supervisor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GuardianMessage {
    /// The command could not be started, with this `errno`.
    NotStarted(i32),
    /// The command runs with this PID.
    Started(i32),
    /// The lease had already ended, so the command was not started.
    LostBeforeStart,
    /// The guardian received this signal, and asks whether the supervisor did too.
    CheckSignal(i32),
    /// The command exited with this wait status.
    Ended(i32),
    Refused(Refusal),
    /// The lock is lost and `--on-lost` was applied. The flag is whether every signal was sent.
    Lost(bool),
    /// The command has exited by itself, and some of its descendants run on.
    LeftOrphans,
    /// The last message: the command has exited, and no descendant is awaited any more.
    Done,
}

/// A message between supervisor and guardian, encoded as one byte for its kind and a payload.
pub(crate) trait WireMessage: Sized {
    fn write(&self) -> (u8, Vec<u8>);
    fn read(kind: u8, rest: &[u8]) -> Option<Self>;
}

impl WireMessage for Request {
    fn write(&self) -> (u8, Vec<u8>) {
        match self {
            Self::Argument(message) => (b'a', message.as_bytes().to_vec()),
            Self::Environment(pair) => (b'e', pair.as_bytes().to_vec()),
            Self::Deadline(Deadline { grace, signal }) => {
                (b'd', format!("{} {signal}", grace.as_micros()).into_bytes())
            }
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
            b'd' => {
                let mut words = rest.split(|byte| *byte == b' ');
                let grace = Duration::from_micros(parse(words.next()?)?);
                Self::Deadline(Deadline { grace, signal: parse(words.next()?)? })
            }
            b's' => Self::Start(BootInstant(Instant(parse(rest)?))),
            b'l' => Self::Lease(BootInstant(Instant(parse(rest)?))),
            b'x' => Self::Lost,
            b'k' => Self::Signal(parse(rest)?),
            b'q' => Self::SignalChecked(parse(rest)?),
            _ => return None,
        })
    }
}

impl WireMessage for GuardianMessage {
    fn write(&self) -> (u8, Vec<u8>) {
        match self {
            Self::NotStarted(error) => (b'n', number(error)),
            Self::Started(pid) => (b's', number(pid)),
            Self::LostBeforeStart => (b't', Vec::new()),
            Self::CheckSignal(signal) => (b'q', number(signal)),
            Self::Ended(status) => (b'e', number(status)),
            Self::Refused(Refusal { signal, error, pid, name }) => {
                (b'r', format!("{signal} {} {pid} {name}", *error as i32).into_bytes())
            }
            Self::Lost(was_signalled) => (b'x', number(was_signalled)),
            Self::LeftOrphans => (b'o', Vec::new()),
            Self::Done => (b'd', Vec::new()),
        }
    }

    fn read(kind: u8, rest: &[u8]) -> Option<Self> {
        Some(match kind {
            b'n' => Self::NotStarted(parse(rest)?),
            b's' => Self::Started(parse(rest)?),
            b't' => Self::LostBeforeStart,
            b'q' => Self::CheckSignal(parse(rest)?),
            b'e' => Self::Ended(parse(rest)?),
            b'r' => {
                let mut words = rest.splitn(4, |byte| *byte == b' ');
                let mut number = || parse(words.next()?);
                let signal = number()?;
                let error = nix::Error::from_raw(number()?);
                let pid = number()?;
                Self::Refused(Refusal { signal, error, pid, name: parse(words.next()?)? })
            }
            b'x' => Self::Lost(parse(rest)?),
            b'o' => Self::LeftOrphans,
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

/// Returns `false` if the peer has exited or the write timed out.
pub(crate) fn send<W: WireMessage>(mut socket: &UnixStream, messages: &[W]) -> bool {
    let mut bytes = Vec::new();
    for message in messages {
        let (kind, rest) = message.write();
        bytes.push(kind);
        bytes.extend(rest);
        bytes.push(0);
    }
    socket.write_all(&bytes).is_ok()
}

pub(crate) struct MessageReader {
    socket: UnixStream,
    /// The bytes of an incomplete message.
    partial: Vec<u8>,
}

impl MessageReader {
    pub(crate) fn new(socket: UnixStream) -> Self {
        Self { socket, partial: Vec::new() }
    }

    pub(crate) fn socket(&self) -> &UnixStream {
        &self.socket
    }

    /// Returns the complete messages without blocking, or `None` at EOF.
    pub(crate) fn read<W: WireMessage>(&mut self) -> Option<Vec<W>> {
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
                Request::Deadline(Deadline { grace: Duration::from_micros(1667), signal: 9 }),
                Request::Start(end),
                Request::Signal(64),
                Request::Lost,
            ]
        };
        assert!(send(&ours, &requests()));
        let refusal = Refusal { signal: 15, error: nix::Error::EPERM, pid: 7, name: "a b".into() };
        let notices =
            [GuardianMessage::Ended(256), GuardianMessage::Refused(refusal), GuardianMessage::Done];
        assert!(send(&theirs, &notices));
        let (mut ours, mut theirs) = (MessageReader::new(ours), MessageReader::new(theirs));
        assert_eq!(ours.read::<GuardianMessage>(), Some(notices.to_vec()));
        assert_eq!(ours.read::<GuardianMessage>(), Some(Vec::new()));
        drop(ours);
        assert_eq!(theirs.read::<Request>(), Some(requests().into()));
        assert_eq!(theirs.read::<Request>(), None);
    }
}
