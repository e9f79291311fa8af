//! One request over the driver's client: by a script, or by plain commands where the server refuses
//! scripts.
//!
//! The order is that of [`Dialect`]. But a client can watch a key, which all servers know: so it
//! needs none of the commands that compare.

use super::Reply;
use crate::engine::lock;
use crate::protocol::plain::{Dialect, RawCommand, millis, words};
use crate::protocol::{Command, Fault, FaultKind, Request, Script, Value};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// What the server of a client understands, as far as is known. One for all requests of a client.
#[derive(Debug, Default)]
pub struct KnownDialect(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    dialect: Dialect,
    /// The server refuses EVALSHA and accepts EVAL.
    needs_source: bool,
    warning: Option<Fault>,
}

impl KnownDialect {
    /// For a client that runs no scripts, such as a mock.
    pub fn without_scripts() -> Self {
        Self(Mutex::new(Known { dialect: Dialect::DelIfEq, ..Known::default() }))
    }

    /// Whether waiters can stand in the server's queue.
    pub fn has_queue(&self) -> bool {
        self.get().has_queue()
    }

    /// Returns a new fallback once, for the driver to log: what it costs, and what the server said.
    pub fn take_warning(&self) -> Option<Fault> {
        lock(&self.0).warning.take()
    }

    fn get(&self) -> Dialect {
        lock(&self.0).dialect
    }
}

/// What the client has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Run this script, with the keys and arguments that the request has for it.
    Run {
        /// The script.
        script: Script,
        /// Send its source: the server may not know it by its digest.
        in_full: bool,
    },
    /// Send this command.
    Send(RawCommand),
    /// Send this command in a transaction, if this owner token stands under the lock's key. The
    /// reply is 1 if it did, else 0.
    Change {
        /// The owner token.
        token: Arc<str>,
        /// The command.
        command: RawCommand,
        /// Where the lock lasts for so long, nothing needs to be sent.
        unless_lasting: Option<Duration>,
    },
}

/// One request on its way over the driver's client.
#[derive(Debug)]
pub struct Exchange {
    request: Request,
    known: Arc<KnownDialect>,
    dialect: Dialect,
    /// What the server said to the first dialect.
    refused: Option<Fault>,
    /// What the server said to EVALSHA.
    digest_refused: Option<Fault>,
    tasks: VecDeque<Task>,
    /// The holder's token, for an inspection by plain commands.
    holder: Option<Value>,
    reply: Option<Reply>,
}

impl Exchange {
    /// Begins.
    pub fn new(request: Request, known: Arc<KnownDialect>) -> Self {
        let dialect = known.get();
        let (refused, digest_refused, holder, reply) = (None, None, None, None);
        let tasks = VecDeque::new();
        let mut begun =
            Self { request, known, dialect, refused, digest_refused, tasks, holder, reply };
        begun.begin();
        begun
    }

    fn begin(&mut self) {
        let runs_scripts = matches!(self.dialect, Dialect::Scripts | Dialect::LockOnly);
        self.tasks = match self.dialect.script(&self.request) {
            Some(script) if runs_scripts => {
                // What an inspection finds may be no text: only a client that is asked for the
                // source can be told to read it as it is.
                let in_full = matches!(self.request.command, Command::Inspect { .. })
                    || self.digest_refused.is_some()
                    || lock(&self.known.0).needs_source;
                [Task::Run { script, in_full }].into()
            }
            Some(_) => {
                let why = "runs of periods need scripts, and this client's server runs none";
                self.reply = Some(Err(Fault::new(FaultKind::Denied, why)));
                return;
            }
            None => commands(&self.request),
        };
    }

    /// The request.
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// What to do next; `None`: the reply is there.
    pub fn step(&self) -> Option<&Task> {
        if self.reply.is_some() { None } else { self.tasks.front() }
    }

    /// The reply, as the scripts give it.
    pub fn reply(&self) -> Reply {
        self.reply.clone().unwrap_or_else(|| Err(Fault::unknown("there is no reply yet")))
    }

    /// What came of the task.
    pub fn answered(&mut self, reply: Reply) {
        let fault = match reply {
            Ok(value) => return self.read(value),
            Err(fault) => fault,
        };
        if let Some(Task::Run { in_full: in_full @ false, .. }) = self.tasks.front_mut()
            && (fault.kind == FaultKind::NoScript || fault.refuses_digests())
        {
            *in_full = true;
            self.digest_refused = Some(fault).filter(Fault::refuses_digests);
            return;
        }
        if !fault.is_about_the_way() || self.request.needs_its_script() {
            self.reply = Some(Err(fault));
            return;
        }
        let refused = self.refused.get_or_insert(fault).clone();
        match self.dialect.next().filter(|_| self.dialect.script(&self.request).is_some()) {
            Some(next) => {
                self.dialect = next;
                self.begin();
            }
            None => self.reply = Some(Err(refused)),
        }
    }

    fn read(&mut self, value: Value) {
        let Some(task) = self.tasks.pop_front() else { return };
        let is_last = self.tasks.is_empty();
        let reply = match &self.request.command {
            _ if matches!(task, Task::Run { .. }) => value,
            Command::Acquire { .. } if matches!(task, Task::Send(_)) && is_last => busy(value),
            Command::Acquire { .. } if !matches!(value, Value::Nil | Value::Int(0)) => {
                Value::Bytes(b"OK".to_vec())
            }
            Command::Acquire { .. } if is_last => busy(Value::Int(-1)),
            Command::Acquire { .. } => return,
            Command::Inspect { .. } => match self.holder.take() {
                None => {
                    self.holder = Some(value);
                    return;
                }
                Some(holder) => {
                    let none = Value::List(Vec::new());
                    Value::List(vec![Value::Int(0), holder, value, Value::Nil, Value::Int(0), none])
                }
            },
            _ => value,
        };
        // Only now: it may be the key that this user may not touch, and not scripts.
        let mut known = lock(&self.known.0);
        if let (Some(refused), Task::Run { .. }) = (self.digest_refused.take(), &task)
            && !std::mem::replace(&mut known.needs_source, true)
        {
            known.warning = Some(refused.at("each request carries its whole script"));
        }
        if let Some(refused) = self.refused.take()
            && !matches!(self.request.command, Command::Inspect { .. })
            && std::mem::replace(&mut known.dialect, self.dialect) != self.dialect
        {
            let cost = self.dialect.cost(&refused);
            known.warning = Some(refused.at(cost));
        }
        self.reply = Some(Ok(reply));
    }
}

fn busy(left: Value) -> Value {
    Value::List(vec![Value::Int(0), left, Value::Int(0), Value::Int(1)])
}

/// The request as plain commands. The first of an acquisition that succeeds brings the lock; the
/// last asks how long its holder has it.
fn commands(request: &Request) -> VecDeque<Task> {
    let lock = request.keys.lock.as_bytes();
    let change = |token: &Arc<str>, command, unless_lasting| {
        let token = token.clone();
        Task::Change { token, command, unless_lasting }
    };
    let expire = |expiry: Duration| words(&[b"PEXPIRE", lock, &millis(expiry)]);
    match &request.command {
        Command::Acquire { token, expiry, giver: Some(giver), .. } => {
            let take = words(&[b"SET", lock, token.as_bytes(), b"PX", &millis(*expiry)]);
            // The second: the reply to an earlier request may be lost.
            [change(giver, take.clone(), None), change(token, take, None)].into()
        }
        Command::Acquire { token, expiry, .. } => [
            Task::Send(words(&[b"SET", lock, token.as_bytes(), b"PX", &millis(*expiry), b"NX"])),
            change(token, expire(*expiry), Some(*expiry)),
            Task::Send(words(&[b"PTTL", lock])),
        ]
        .into(),
        // It leaves alone what an extension has made longer.
        Command::Renew { token, expiry } => [change(token, expire(*expiry), Some(*expiry))].into(),
        Command::Extend { token, expiry } => [change(token, expire(*expiry), None)].into(),
        Command::Release { token, .. } => [change(token, words(&[b"DEL", lock]), None)].into(),
        Command::Inspect { .. } => {
            [Task::Send(words(&[b"GET", lock])), Task::Send(words(&[b"PTTL", lock]))].into()
        }
        Command::OnceBegin { .. } | Command::OnceEnd { .. } => VecDeque::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Gate, LockKeys};

    fn exchange(known: &Arc<KnownDialect>) -> Exchange {
        let command = Command::Release { token: "me".into(), entry: None };
        let keys = Arc::new(LockKeys::of(b"key").unwrap());
        Exchange::new(Request { keys, command }, known.clone())
    }

    fn refusal(error: &str) -> Reply {
        Err(Fault::of_server(error))
    }

    #[test]
    fn unknown_script_is_sent_in_full() {
        let mut exchange = exchange(&Arc::default());
        exchange.answered(refusal("NOSCRIPT No matching script."));
        assert!(matches!(exchange.step(), Some(Task::Run { in_full: true, .. })));
        exchange.answered(Ok(Value::Int(1)));
        assert_eq!((exchange.step(), exchange.reply()), (None, Ok(Value::Int(1))));
    }

    #[test]
    fn dialect_is_known_once_it_has_worked() {
        let known = Arc::default();
        for (reply, is_known) in [(refusal("NOPERM no such key"), false), (Ok(Value::Int(1)), true)]
        {
            let mut exchange = exchange(&known);
            exchange.answered(refusal("NOPERM no such script"));
            assert!(matches!(exchange.step(), Some(Task::Run { script: Script::LockOnly, .. })));
            exchange.answered(refusal("NOPERM no scripts"));
            assert!(matches!(exchange.step(), Some(Task::Change { .. })));
            exchange.answered(reply);
            assert_eq!(exchange.step(), None);
            assert_eq!(known.has_queue(), !is_known);
            assert_eq!([(); 2].map(|()| known.take_warning().is_some()), [is_known, false]);
        }
    }

    #[test]
    fn scripts_are_sent_in_full_once_evalsha_was_refused() {
        let known = Arc::default();
        let mut first = exchange(&known);
        first.answered(refusal("ERR unknown command 'EVALSHA'"));
        let in_full = Task::Run { script: Script::Release(Gate::Off), in_full: true };
        assert_eq!(first.step(), Some(&in_full));
        first.answered(Ok(Value::Int(1)));
        assert_eq!(exchange(&known).step(), Some(&in_full));
        assert!(known.has_queue() && known.take_warning().is_some());
    }

    #[test]
    fn passing_error_leads_to_no_fallback() {
        let mut exchange = exchange(&Arc::default());
        exchange.answered(refusal("ERR Connection timed out"));
        assert!(exchange.step().is_none() && exchange.reply().is_err());
    }
}
