//! The messages that travel over a connection.

use redismutex_core::engine::CallMode;
use redismutex_core::protocol::plain::RawCommand;
use redismutex_core::protocol::{Fault, Request, Script, Value};
use redismutex_testkit::Reply;
use std::sync::Arc;

/// A message from a process to a server.
#[derive(Clone, Debug)]
pub(crate) enum Upstream {
    /// Opens the connection. The commands of the handshake follow as requests.
    Open {
        channels: Vec<Arc<str>>,
        loads_scripts: bool,
    },
    Subscribe(Arc<str>),
    Request(Call),
    Closed,
}

/// What a request asks the server to run.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    Script {
        script: Script,
        mode: CallMode,
        request: Request,
    },
    Command(RawCommand),
    /// The release script of a client of another lock library.
    CompareAndDelete {
        key: Vec<u8>,
        token: Arc<str>,
    },
}

impl Call {
    pub(crate) fn is_info(&self) -> bool {
        matches!(self, Self::Command(argv) if argv[0] == b"INFO")
    }

    pub(crate) fn is_client_list(&self) -> bool {
        matches!(self, Self::Command(argv) if argv[0] == b"CLIENT")
    }

    /// Whether this reads the server's own state, which has no slot and needs no loaded data.
    pub(crate) fn is_about_server(&self) -> bool {
        let names: [&[u8]; 4] = [b"INFO", b"CLIENT", b"CONFIG", b"ROLE"];
        matches!(self, Self::Command(argv) if names.contains(&&*argv[0]))
    }

    pub(crate) fn is_get(&self) -> bool {
        matches!(self, Self::Command(argv) if argv[0] == b"GET")
    }

    /// Whether this is a plain INFO, which only the proof of a failover sends.
    pub(crate) fn is_plain_info(&self) -> bool {
        matches!(self, Self::Command(argv) if *argv == [b"INFO"])
    }

    /// Whether this is `INFO replication`, or runs `read_replicas.lua`.
    pub(crate) fn reads_replicas(&self) -> bool {
        let is_info = |argv: &RawCommand| *argv == [&b"INFO"[..], b"replication"];
        self.keeps_cut_record() || matches!(self, Self::Command(argv) if is_info(argv))
    }

    /// Whether this call runs `read_replicas.lua`.
    pub(crate) fn keeps_cut_record(&self) -> bool {
        let is_it = |source: &Vec<u8>| source.starts_with(b"-- read_replicas.lua");
        matches!(self, Self::Command(argv) if argv.get(1).is_some_and(is_it))
    }

    /// Whether this call runs `declare.lua`.
    pub(crate) fn is_declaration(&self) -> bool {
        let is_it = |source: &Vec<u8>| source.starts_with(b"-- declare.lua");
        matches!(self, Self::Command(argv) if argv.get(1).is_some_and(is_it))
    }

    /// Whether this call runs `withheld.lua`.
    pub(crate) fn is_withheld(&self) -> bool {
        let is_it = |source: &Vec<u8>| source.starts_with(b"-- withheld.lua");
        matches!(self, Self::Command(argv) if argv.get(1).is_some_and(is_it))
    }

    /// Whether this call runs `prove.lua`.
    pub(crate) fn is_proof(&self) -> bool {
        let is_it = |source: &Vec<u8>| source.starts_with(b"-- prove.lua");
        matches!(self, Self::Command(argv) if argv.get(1).is_some_and(is_it))
    }
}

/// A message from a server to a process.
#[derive(Clone, Debug)]
pub(crate) enum Downstream {
    /// The server is down.
    Refused,
    Subscribed(Arc<str>),
    /// The server has ended the subscription, because the channel's slot has moved.
    Unsubscribed(Arc<str>),
    Reply(Reply),
    Message(Vec<u8>),
    Closed,
}

/// Converts a reply to the engine's types.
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
