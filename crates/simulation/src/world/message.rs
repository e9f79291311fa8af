//! The messages that travel over a connection.

use redismutex_core::engine::CallMode;
use redismutex_core::protocol::plain::RawCommand;
use redismutex_core::protocol::{Fault, Request, Script, Value};
use redismutex_testkit::Reply;
use std::sync::Arc;

/// From a process to the server.
#[derive(Clone, Debug)]
pub(crate) enum Up {
    Open { channels: Vec<Arc<str>>, loads_scripts: bool },
    Subscribe(Arc<str>),
    Ask(Call),
    Closed,
}

/// What is asked.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    Script {
        script: Script,
        how: CallMode,
        request: Request,
    },
    Command(RawCommand),
    /// How a lock that knows nothing of queues is given back.
    CompareAndDelete {
        key: Vec<u8>,
        token: Arc<str>,
    },
}

/// From the server to a process.
#[derive(Clone, Debug)]
pub(crate) enum Down {
    Opened(Met),
    /// The server does not let us in, and says why; empty: it is not there.
    Refused(String),
    Subscribed(Arc<str>),
    /// The slot of the channel has moved.
    Unsubscribed(Arc<str>),
    Reply(Reply),
    Message(Vec<u8>),
    Closed,
}

/// What a server says of itself to those that connect.
#[derive(Clone, Debug)]
pub(crate) struct Met {
    pub(crate) run: String,
    pub(crate) settles: bool,
}

/// Whether a server says which history it is in.
pub(crate) fn names_history(reply: &Reply) -> bool {
    reply.parts().first().and_then(Reply::text).is_some_and(|it| it.len() == 40)
}

/// A reply as the engine reads it.
pub(crate) fn value(reply: Reply) -> Result<Value, Fault> {
    Ok(match reply {
        Reply::Nil => Value::Nil,
        Reply::Int(number) => Value::Int(number),
        Reply::Bulk(bytes) => Value::Bytes(bytes),
        Reply::Simple(text) => Value::Bytes(text.into_bytes()),
        Reply::Error(text) => return Err(Fault::of_server(&text)),
        Reply::Array(parts) | Reply::Push(parts) => {
            Value::List(parts.into_iter().map(value).collect::<Result<_, _>>()?)
        }
    })
}
