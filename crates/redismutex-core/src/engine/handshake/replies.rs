//! Awaits and reads the replies to the commands that set up a connection.

use crate::engine::reply::Reply;
use crate::protocol::{Fault, FaultKind, Value};

/// Looks up `name` in a map reply, such as the reply to `HELLO`.
pub fn field<'a>(reply: &'a Value, name: &str) -> Option<&'a Value> {
    let (pairs, _) = reply.list()?.as_chunks();
    pairs.iter().find(|[key, _]| key.bytes() == Some(name.as_bytes())).map(|[_, value]| value)
}

/// A string reply as text.
pub fn text(value: &Value) -> Option<String> {
    Some(String::from_utf8_lossy(value.bytes()?).into_owned())
}

/// Awaits a reply. A lost reply is reported as `NotSent`, because a handshake command never needs
/// to be undone.
///
/// # Errors
/// The server's error, or the lost connection.
pub async fn sent(reply: Reply) -> Result<Value, Fault> {
    reply.await.0.map_err(|fault| match fault.kind {
        FaultKind::Unknown => Fault { kind: FaultKind::NotSent, ..fault },
        _ => fault,
    })
}

/// Awaits the reply to an optional command. `None` if the server refuses the command.
///
/// # Errors
/// A transient failure, after which the handshake has to be repeated.
pub async fn optional(reply: Reply) -> Result<Option<Value>, Fault> {
    unless_refused(sent(reply).await)
}

/// As [`optional`], for a reply that has arrived.
///
/// # Errors
/// As [`optional`].
pub fn unless_refused(reply: Result<Value, Fault>) -> Result<Option<Value>, Fault> {
    let Err(fault) = reply else { return Ok(reply.ok()) };
    match fault.kind {
        _ if fault.is_about_key() || fault.is_command_refusal() => Ok(None),
        FaultKind::Nonsense => Err(Fault { kind: FaultKind::Refusing, ..fault }),
        _ => Err(fault),
    }
}

/// As [`optional`], for a string reply.
///
/// # Errors
/// As [`optional`].
pub async fn optional_text(reply: Reply) -> Result<Option<String>, Fault> {
    Ok(optional(reply).await?.as_ref().and_then(text))
}
