//! A model of the user's own Redis client: a connection pool with timeouts, as in redis-py.

use crate::clients::connection::SimConnection;
use crate::clients::env::{SimEnv, with_timeout};
use crate::mutant::InjectedBug;
use crate::time::ms;
use crate::world::message::Call;
use redismutex_core::engine::{CallMode, Connection as _, Env as _};
use redismutex_core::external::{ClientRequest, KnownDialect, Reply, Task};
use redismutex_core::protocol::{Command, Fault, Request, Value};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for connecting, and for each reply.
const TIMEOUT: Duration = ms(1_000);

/// The connections of the user's own client. Each request borrows one.
pub(super) struct Pool {
    env: SimEnv,
    idle: RefCell<Vec<Arc<SimConnection>>>,
    dialect: Arc<KnownDialect>,
}

/// A connection in use. It is closed if its request times out or is cancelled.
struct BorrowedConnection(Option<Arc<SimConnection>>);

impl Drop for BorrowedConnection {
    fn drop(&mut self) {
        self.0.iter().for_each(|link| link.close("its request was abandoned"));
    }
}

impl Pool {
    pub(super) fn new(env: SimEnv) -> Self {
        Self { env, idle: RefCell::default(), dialect: Arc::default() }
    }

    /// Runs a request through an `ClientRequest`, which resends a script after NOSCRIPT.
    pub(super) async fn run(&self, request: Request) -> Reply {
        let mut exchange = ClientRequest::new(request.clone(), self.dialect.clone());
        while let Some(task) = exchange.step() {
            let Task::Run { script, in_full } = *task else {
                unreachable!("the server never forbids scripts in this fault mix: {task:?}")
            };
            let mode = if in_full { CallMode::InFull } else { CallMode::ByDigest };
            let reply = self.send(Call::Script { script, mode, request: request.clone() }).await;
            exchange.answered(self.env.now(), reply);
        }
        let bug = self.env.sim.with(|world| world.plan.injected_bug());
        let is_faked = matches!(request.command, Command::Renew { .. })
            && bug == Some(InjectedBug::ExternalRenewalNeverFails);
        if is_faked { Ok(Value::Int(1)) } else { exchange.reply() }
    }

    async fn send(&self, call: Call) -> Reply {
        let timed_out = || Fault::unknown("timeout");
        self.idle.borrow_mut().retain(|link| !link.is_closed());
        let idle = self.idle.borrow_mut().pop();
        let link = match idle {
            Some(link) => link,
            None => {
                let dial = with_timeout(&self.env, TIMEOUT, self.env.dial_without_engine());
                // redis-py's errors do not say whether the request was sent.
                dial.await.ok_or_else(timed_out)?.map_err(|it| Fault::unknown(it.to_string()))?
            }
        };
        let reply = link.ask(call);
        let mut checkout = BorrowedConnection(Some(link));
        let (reply, _) = with_timeout(&self.env, TIMEOUT, reply).await.ok_or_else(timed_out)?;
        self.idle.borrow_mut().extend(checkout.0.take());
        reply
    }
}
