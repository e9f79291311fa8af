//! The values of a server's reply, and helpers for parsing them.

use super::fault::{Fault, FaultKind};

/// One value of a server's reply. Errors are [`Fault`]s.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// No value.
    Nil,
    /// An integer.
    Int(i64),
    /// A string, bulk or simple.
    Bytes(Vec<u8>),
    /// An array; a map is an array of keys and values in turn.
    List(Vec<Value>),
}

impl Value {
    /// The value as an integer, even if it was sent as text.
    pub fn int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            Self::Bytes(bytes) => text(bytes)?.parse().ok(),
            _ => None,
        }
    }

    /// The value as an integer that is not negative.
    pub fn count(&self) -> Option<u64> {
        self.int()?.try_into().ok()
    }

    /// The values of an array.
    pub fn list(&self) -> Option<&[Value]> {
        match self {
            Self::List(values) => Some(values),
            _ => None,
        }
    }

    /// The bytes of a string.
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(text) => Some(text),
            _ => None,
        }
    }
}

pub(super) fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

pub(super) fn number(word: &[u8]) -> Option<u64> {
    text(word)?.parse().ok()
}

/// Splits `<N numbers> <length of token> <token><rest>` into the numbers, the token and the rest.
pub(super) fn split_record<const N: usize>(record: &[u8]) -> Option<([u64; N], &[u8], &[u8])> {
    let mut words = record.splitn(N + 2, |byte| *byte == b' ');
    let mut numbers = [0; N];
    for field in &mut numbers {
        *field = number(words.next()?)?;
    }
    let length = usize::try_from(number(words.next()?)?).ok()?;
    let (token, rest) = words.next()?.split_at_checked(length)?;
    Some((numbers, token, rest))
}

/// The fault for an unexpected reply. Its text is not quoted, because it may be an owner token.
pub(super) fn nonsense(asked: &str, value: &Value) -> Fault {
    let shown = match value {
        Value::Nil => "nothing".to_owned(),
        Value::Int(number) => format!("the number {number}"),
        Value::Bytes(text) => format!("a text of {} bytes", text.len()),
        Value::List(values) => format!("a list of {} values", values.len()),
    };
    Fault::new(
        FaultKind::Nonsense,
        format!("unexpected reply to {asked}: {shown} (is there a proxy in front of the server?)"),
    )
}
