//! The calls of a [`Client`] that fail with the public [`Error`], which `runtime` may not import.

use crate::Error;
use crate::runtime::client::Client;
use redismutex_core::engine::{Env as _, Lane};
use redismutex_core::machine::REPLY_TIMEOUT;
use redismutex_core::protocol::{Command, Fault, LockKeys, Request, Value};
use std::sync::Arc;

impl Client {
    /// Starts the background tasks on first use. Fails in a forked child.
    pub(crate) fn ready(&self) -> Result<(), Error> {
        if !self.env().is_of_this_process() {
            return Err(Error::Forked);
        }
        self.start().map_err(|error| {
            Error::of_fault(None, Fault::not_sent(format!("cannot start a thread: {error}")))
        })
    }

    /// Connects now instead of at first use, so that errors are reported early.
    pub(crate) async fn connect(&self) -> Result<(), Error> {
        self.ready()?;
        self.servers.connect().await.map_err(|fault| Error::of_fault(None, fault))
    }

    pub(crate) async fn ask(&self, keys: &Arc<LockKeys>, command: Command) -> Result<Value, Error> {
        let reply = self.reply(Request { keys: keys.clone(), command }).await?;
        reply.map_err(|fault| Error::of_fault(Some(&keys.lock), fault))
    }

    /// Sends the request, and retries once in case the idle connection had died.
    pub(crate) async fn reply(&self, request: Request) -> Result<Result<Value, Fault>, Error> {
        self.ready()?;
        let servers = &self.servers;
        let until = || servers.env().now() + REPLY_TIMEOUT;
        let first = servers.ask(Lane::Callers, request.clone(), until()).await.reply;
        match first {
            Err(fault) if fault.may_pass() => {
                Ok(servers.ask(Lane::Callers, request, until()).await.reply)
            }
            reply => Ok(reply),
        }
    }
}
