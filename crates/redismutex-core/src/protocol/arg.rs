//! The arguments of scripts and commands.

use core::fmt::NumBuffer;
use std::time::Duration;

/// A Redis command as its name and arguments.
pub type RawCommand = Vec<Vec<u8>>;

/// ARGV of a script, on the stack.
pub(crate) struct Args<'a> {
    values: [Arg<'a>; 10],
    count: usize,
}

impl<'a> Args<'a> {
    pub(super) fn new(args: &[Arg<'a>]) -> Self {
        let mut values = [Arg::Bytes(b""); 10];
        values[..args.len()].copy_from_slice(args);
        Self { values, count: args.len() }
    }

    pub(super) fn push(&mut self, arg: Arg<'a>) {
        self.values[self.count] = arg;
        self.count += 1;
    }

    /// Adds empty arguments up to `index`, and then `arg`.
    pub(super) fn push_at(&mut self, index: usize, arg: Arg<'a>) {
        self.count = self.count.max(index);
        self.push(arg);
    }

    pub(super) fn into_values(self) -> impl ExactSizeIterator<Item = Arg<'a>> {
        self.values.into_iter().take(self.count)
    }
}

/// One script argument. Formatted only when it is sent, which saves an allocation for each request.
#[derive(Clone, Copy, Debug)]
pub enum Arg<'a> {
    /// Raw bytes.
    Bytes(&'a [u8]),
    /// A decimal number.
    Number(u64),
    /// Whole milliseconds, rounded up so that the server never records a shorter lease than the
    /// client's. Otherwise the client would report its longer lease again and again.
    Millis(Duration),
    /// The part of a grant record after the fence: ` <length of token> <token><label>`.
    Owner {
        /// The owner token.
        token: &'a str,
        /// The holder's label.
        label: &'a str,
    },
}

impl<'a> Arg<'a> {
    pub(super) fn text(text: &'a str) -> Self {
        Self::Bytes(text.as_bytes())
    }

    /// Calls `put` with the pieces that the argument consists of.
    pub fn pieces(&self, put: impl FnOnce(&[&[u8]])) {
        match *self {
            Self::Bytes(bytes) => put(&[bytes]),
            Self::Number(number) => put(&[number.format_into(&mut NumBuffer::new()).as_bytes()]),
            Self::Millis(duration) => {
                let millis = duration.as_nanos().div_ceil(1_000_000);
                put(&[millis.format_into(&mut NumBuffer::new()).as_bytes()]);
            }
            Self::Owner { token, label } => {
                let mut digits = NumBuffer::new();
                let length = token.len().format_into(&mut digits).as_bytes();
                put(&[b" ", length, b" ", token.as_bytes(), label.as_bytes()]);
            }
        }
    }

    /// The argument in one piece.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.pieces(|pieces| bytes = pieces.concat());
        bytes
    }
}

pub(crate) fn words(words: &[&[u8]]) -> RawCommand {
    words.iter().map(|word| word.to_vec()).collect()
}

pub(crate) fn millis(duration: Duration) -> Vec<u8> {
    Arg::Millis(duration).to_bytes()
}
