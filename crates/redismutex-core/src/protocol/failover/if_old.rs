//! An acquire that reads the uptime itself: the call of `if_old.lua`, and its reply.

use super::withheld;
use crate::protocol::lua::{Gate, assemble};
use crate::protocol::value::{nonsense, text};
use crate::protocol::{Arg, Fault, Request, Script, Value};
use std::sync::OnceLock;
use std::time::Duration;

/// A script inside `if_old.lua`.
pub(crate) struct Wrapped {
    pub(crate) source: String,
    pub(crate) digest: String,
}

/// Wraps `script` on first use. The line numbers in its errors stay as they are.
pub(crate) fn wrapped(script: Script) -> &'static Wrapped {
    static WRAPPED: [OnceLock<Wrapped>; Script::ALL.len()] = [const { OnceLock::new() }; _];
    let index = Script::ALL.iter().position(|it| *it == script).expect("`ALL` has every script");
    WRAPPED[index].get_or_init(|| {
        let acquire = script.source();
        let is_flight = matches!(script, Script::AcquireFlight(_));
        let check = assemble(include_str!("if_old.lua"), Gate::Off);
        let call = format!("return if_old(acquire, {is_flight}, ARGV)");
        let source = format!("local function acquire() {acquire}end\n{check}{call}\n");
        let digest = sha1_smol::Sha1::from(&source).digest().to_string();
        Wrapped { source, digest }
    })
}

/// The servers at which the acquire runs.
#[derive(Debug)]
pub(crate) struct Condition {
    span: Duration,
    passed: String,
}

impl Condition {
    /// Those that have been up for `span`, and those in `passed`.
    pub(crate) fn new<'a>(span: Duration, passed: impl Iterator<Item = &'a ServerName>) -> Self {
        Self { span, passed: passed.map(|server| format!(" {} ", server.0)).collect() }
    }

    /// The arguments that follow those of the acquire.
    pub(crate) fn args(&self) -> [Arg<'_>; 2] {
        [Arg::Number(self.span.as_secs()), Arg::Bytes(self.passed.as_bytes())]
    }
}

/// The run id and the port of a server process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerName(String);

impl ServerName {
    fn parse(value: &Value) -> Option<Self> {
        let name = text(value.bytes()?)?;
        name.contains(':').then(|| Self(name.to_owned()))
    }

    pub(crate) fn port(&self) -> &str {
        self.0.rsplit(':').next().unwrap_or_default()
    }
}

/// The reply of `if_old.lua`.
pub(crate) enum Outcome {
    /// The acquire has run, and has this reply. A server that hides its uptime has no name.
    Ran(Option<ServerName>, Value),
    Withheld(Withheld),
}

/// What a server that may be young has shown of itself and of the lock.
pub(crate) struct Withheld {
    pub(crate) server: ServerName,
    pub(crate) uptime_s: i64,
    /// The text of `INFO persistence`.
    pub(crate) persistence: String,
    /// The reply to the acquire, if the lock is held or a result is stored.
    pub(crate) answer: Option<Value>,
}

impl Outcome {
    /// Parses the reply to `request`. The waiter for a held lock asks again after `poll`.
    pub(crate) fn parse(request: &Request, poll: Duration, reply: Value) -> Result<Self, Fault> {
        match reply {
            Value::List(mut values) if values.len() == 2 => {
                let reply = values.swap_remove(1);
                Ok(Self::Ran(ServerName::parse(&values[0]), reply))
            }
            reply => match Withheld::parse(request, poll, &reply) {
                Some(withheld) => Ok(Self::Withheld(withheld)),
                None => Err(nonsense("an acquire", &reply)),
            },
        }
    }
}

impl Withheld {
    fn parse(request: &Request, poll: Duration, reply: &Value) -> Option<Self> {
        let [server, uptime, persistence, holder, ttl, stored] = reply.list()? else { return None };
        let byte = |value: &Value| u8::try_from(value.int()?).ok();
        let holder = match holder.list() {
            Some(bytes) => Value::Bytes(bytes.iter().map(byte).collect::<Option<_>>()?),
            None => Value::Nil,
        };
        let answer = match stored {
            Value::List(_) => stored.clone(),
            _ => withheld::reply(request, poll, Ok(holder), Ok(ttl.clone())).ok()?,
        };
        Some(Self {
            server: ServerName::parse(server)?,
            uptime_s: uptime.int()?,
            persistence: String::from_utf8_lossy(persistence.bytes()?).into_owned(),
            answer: (answer != Value::Nil).then_some(answer),
        })
    }
}
