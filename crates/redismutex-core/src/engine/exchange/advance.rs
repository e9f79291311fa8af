//! Polls an exchange from phase to phase.

use super::{Exchange, Phase};
use crate::Instant;
use crate::engine::{Connection, Env};
use crate::machine::Answered;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

impl<E: Env> Exchange<E> {
    /// Advances until it has to wait for a reply.
    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<Answered> {
        loop {
            match &mut self.phase {
                Phase::Connecting(connecting) => {
                    match ready!(Pin::new(connecting).poll(cx)) {
                        Ok(_) if !self.is_wanted => return Poll::Ready(self.unwanted()),
                        Ok(connection) => {
                            // A new connection may have got back what was refused before.
                            if self.refused.is_none() && !self.asking {
                                self.dialect = self.node.dialect(&self.request.keys.lock);
                            }
                            self.write(connection, false);
                        }
                        Err(fault) => return Poll::Ready(self.fault(fault)),
                    }
                }
                Phase::Called(connection, reply) => {
                    let (reply, read) = ready!(Pin::new(reply).poll(cx));
                    let connection = connection.clone();
                    let answered = if self.needs_verifying(&reply) {
                        self.verify(connection, Arc::new((reply, read)))
                    } else {
                        self.replied(&connection, reply, read)
                    };
                    if let Some(answered) = answered {
                        return Poll::Ready(answered);
                    }
                }
                Phase::Verifying(connection, history, home, reply) => {
                    let history = ready!(history.poll(cx)).0.clone();
                    let (connection, home, reply) = (connection.clone(), *home, reply.clone());
                    if let Some(answered) = self.verified(connection, home, reply, history) {
                        return Poll::Ready(answered);
                    }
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
                    let reply = self.dialect.reply(&self.request, done);
                    if let Some(answered) = self.replied(&connection, reply, read) {
                        return Poll::Ready(answered);
                    }
                }
                Phase::Probing(connection, reply) => {
                    let (reply, _) = ready!(Pin::new(reply).poll(cx));
                    let connection = connection.clone();
                    match reply {
                        Ok(_) => self.write(connection, false),
                        Err(fault) if fault.may_pass() => return Poll::Ready(self.fault(fault)),
                        Err(fault) => {
                            if let Some(answered) = self.try_next_dialect(&connection, fault) {
                                return Poll::Ready(answered);
                            }
                        }
                    }
                }
                Phase::Settling(connection, reply, slot) => {
                    let (reply, read) = (*ready!(reply.poll(cx))).clone();
                    let (connection, slot) = (connection.clone(), *slot);
                    match self.learn_history(&connection, slot, reply) {
                        Ok(()) => match self.confirm(&connection, slot) {
                            Some(phase) => self.phase = phase,
                            None => self.write(connection, false),
                        },
                        Err(fault) => {
                            if let Some(answered) = self.replied(&connection, Err(fault), read) {
                                return Poll::Ready(answered);
                            }
                        }
                    }
                }
                Phase::Confirming(connection, question, slot) => {
                    let outcome = ready!(question.poll(cx));
                    let (connection, slot) = (connection.clone(), *slot);
                    match self.confirmed(&connection, slot, outcome) {
                        Ok(Some(phase)) => self.phase = phase,
                        Ok(None) => self.write(connection, false),
                        Err(fault) => return Poll::Ready(self.fault(fault)),
                    }
                }
                Phase::Acknowledging(connection, question, answered) => {
                    let outcome = ready!(question.poll(cx));
                    let (connection, answered) = (connection.clone(), answered.clone());
                    if let Some(answered) = self.acknowledged(&connection, outcome, answered) {
                        return Poll::Ready(answered);
                    }
                }
                Phase::Showing(connection, reply) => {
                    let (reply, read) = ready!(Pin::new(reply).poll(cx));
                    let connection = connection.clone();
                    if let Some(answered) = self.shown(connection, reply, read) {
                        return Poll::Ready(answered);
                    }
                }
                Phase::Mapping(_, reply, address) => {
                    let read = ready!(reply.poll(cx));
                    let address = std::mem::take(address);
                    if reply.is_first_use() {
                        self.route.learn(&self.node, &read.0);
                    }
                    self.node = match address.is_empty() {
                        true => self.route.node(&self.request.keys),
                        false => self.route.owner(&self.request.keys, &self.node, &address),
                    };
                    self.phase = Phase::Connecting(self.node.connection(self.lane));
                }
            }
        }
    }
}

impl<E: Env> Future for Exchange<E> {
    type Output = Answered;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answered> {
        let this = self.get_mut();
        if let Poll::Ready(answered) = this.advance(cx) {
            return Poll::Ready(answered);
        }
        this.node.env().waits_for(this.connection().map_or(0, |connection| connection.id()));
        if this.until == Instant::NEVER {
            return Poll::Pending;
        }
        let (env, until) = (this.node.env(), this.until);
        let sleep = this.sleep.get_or_insert_with(|| env.sleep_until(until));
        ready!(Pin::new(sleep).poll(cx));
        Poll::Ready(this.timed_out())
    }
}
