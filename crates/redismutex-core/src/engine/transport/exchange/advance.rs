//! Polls an exchange from phase to phase.

use super::{Exchange, Phase};
use crate::Instant;
use crate::engine::{Connection, Env};
use crate::machine::Response;
use crate::protocol::Fault;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

impl<E: Env> Exchange<E> {
    /// Waits for the end of the present phase. `None`: another one follows.
    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<Option<Response>> {
        Poll::Ready(match &mut self.phase {
            Phase::Seeking(seeds) => {
                let connection = ready!(seeds.poll_next(cx)).map(|(node, connection)| {
                    self.node = node;
                    connection
                });
                self.connected(connection)
            }
            Phase::Connecting(connecting) => {
                let connection = ready!(Pin::new(connecting).poll(cx));
                self.connected(connection)
            }
            Phase::Called(connection, reply) => {
                let (reply, read) = ready!(Pin::new(reply).poll(cx));
                let connection = connection.clone();
                match self.needs_verifying(&reply) {
                    true => self.verify(connection, Arc::new((reply, read))),
                    false => self.replied(&connection, reply, read),
                }
            }
            Phase::Verifying(connection, history, home, reply) => {
                let history = ready!(history.poll(cx)).0.clone();
                let (connection, home, reply) = (connection.clone(), *home, reply.clone());
                self.verified(connection, home, reply, history)
            }
            Phase::Sent(connection, replies, done) => {
                let mut read = Instant(0);
                while done.len() < replies.len() {
                    let next = ready!(Pin::new(&mut replies[done.len()]).poll(cx));
                    done.push(next.0);
                    read = next.1;
                }
                let (connection, mut done) = (connection.clone(), std::mem::take(done));
                if self.asking {
                    done = done.into_iter().skip(1).step_by(2).collect();
                }
                self.replied(&connection, self.dialect.reply(&self.request, done), read)
            }
            Phase::Probing(connection, reply) => {
                let (reply, _) = ready!(Pin::new(reply).poll(cx));
                let connection = connection.clone();
                match reply {
                    Ok(_) => self.resume(connection, None),
                    Err(fault) if fault.may_pass() => Some(self.fault(fault)),
                    Err(fault) => self.try_next_dialect(&connection, fault),
                }
            }
            Phase::Settling(connection, reply, slot) => {
                let (reply, read) = (*ready!(reply.poll(cx))).clone();
                let (connection, slot) = (connection.clone(), *slot);
                match self.learn_history(&connection, slot, reply) {
                    Ok(()) => self.resume(connection.clone(), self.confirm(&connection, slot)),
                    Err(fault) => self.replied(&connection, Err(fault), read),
                }
            }
            Phase::Confirming(connection, question, slot) => {
                let outcome = ready!(question.poll(cx));
                let (connection, slot) = (connection.clone(), *slot);
                match self.confirmed(&connection, slot, outcome) {
                    Ok(next) => self.resume(connection, next),
                    Err(fault) => Some(self.fault(fault)),
                }
            }
            Phase::Acknowledging(connection, question, answered) => {
                let outcome = ready!(question.poll(cx));
                let (connection, answered) = (connection.clone(), answered.clone());
                self.acknowledged(&connection, outcome, answered)
            }
            Phase::Showing(connection, reply) => {
                let (reply, read) = ready!(Pin::new(reply).poll(cx));
                let connection = connection.clone();
                self.shown(connection, reply, read)
            }
            Phase::Mapping(_, reply, address) => {
                let read = ready!(reply.poll(cx));
                if reply.is_first_use() {
                    self.route.learn(&self.node, &read.0);
                }
                self.node = match address.is_empty() {
                    true => self.route.node(&self.request.keys),
                    false => self.route.owner(&self.request.keys, &self.node, address),
                };
                self.phase = Phase::Connecting(self.node.connection(self.lane));
                None
            }
        })
    }

    fn connected(&mut self, connection: Result<Arc<E::Connection>, Fault>) -> Option<Response> {
        match connection {
            Ok(_) if !self.is_wanted => Some(self.unwanted()),
            Ok(connection) => {
                // A new connection may have got back what was refused before.
                if self.refused.is_none() && !self.asking {
                    self.dialect = self.node.dialect(&self.request.keys.lock);
                }
                self.resume(connection, None)
            }
            Err(fault) => Some(self.fault(fault)),
        }
    }

    /// Goes on with the `next` phase, or else writes the request.
    fn resume(
        &mut self,
        connection: Arc<E::Connection>,
        next: Option<Phase<E>>,
    ) -> Option<Response> {
        match next {
            Some(phase) => self.phase = phase,
            None => self.write(connection, false),
        }
        None
    }
}

impl<E: Env> Future for Exchange<E> {
    type Output = Response;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response> {
        let this = self.get_mut();
        while let Poll::Ready(answered) = this.advance(cx) {
            if let Some(answered) = answered {
                return Poll::Ready(answered);
            }
        }
        this.node.env().waits_for(this.connection().map(|connection| connection.id()));
        if this.until == Instant::NEVER {
            return Poll::Pending;
        }
        let (env, until) = (this.node.env(), this.until);
        let sleep = this.sleep.get_or_insert_with(|| env.sleep_until(until));
        ready!(Pin::new(sleep).poll(cx));
        Poll::Ready(this.timed_out())
    }
}
