//! A server, or a proxy before it, that takes a fixed time for each message.

use crate::time::Nanos;
use crate::world::message::Upstream;
use crate::world::{Event, RequestObserver, World};
use std::collections::VecDeque;

/// The messages that wait at a server. Its connections take turns, as in an event loop, and it
/// also runs the requests of a client that has left.
#[derive(Default)]
pub(crate) struct RateLimit {
    service_time: Nanos,
    /// Each connection that has messages, in the order of their turns.
    backlog: VecDeque<(usize, VecDeque<Upstream>)>,
}

impl RateLimit {
    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    fn push(&mut self, wire: usize, up: Upstream) {
        match self.backlog.iter_mut().find(|(other, _)| *other == wire) {
            Some((_, messages)) => messages.push_back(up),
            None => self.backlog.push_back((wire, [up].into())),
        }
    }

    fn pop(&mut self) -> Option<(usize, Upstream)> {
        let (wire, mut messages) = self.backlog.pop_front()?;
        let up = messages.pop_front()?;
        if !messages.is_empty() {
            self.backlog.push_back((wire, messages));
        }
        Some((wire, up))
    }
}

impl World {
    /// From now on, every server takes `service_time` for each message.
    pub(crate) fn limit_rate(&mut self, service_time: Nanos) {
        for server in &mut self.servers {
            server.rate_limit.get_or_insert_default().service_time = service_time;
        }
    }

    /// Queues a message that has arrived. A server without a limit handles it at once.
    pub(super) fn admit(&mut self, wire: usize, up: Upstream, observer: &mut impl RequestObserver) {
        let server = self.wires[wire].server;
        let Some(limit) = &mut self.servers[server].rate_limit else {
            return self.handle_message(wire, up, observer);
        };
        let was_idle = !limit.has_backlog();
        limit.push(wire, up);
        if was_idle {
            let when = self.now + limit.service_time;
            self.schedule(when, Event::ServeNext { server });
        }
    }

    /// Handles the message whose turn has come.
    pub(crate) fn serve_next(&mut self, server: usize, observer: &mut impl RequestObserver) {
        let until = self.servers[server].paused_until;
        if self.now < until {
            return self.defer(until, Event::ServeNext { server });
        }
        let Some(limit) = &mut self.servers[server].rate_limit else { return };
        let Some((wire, up)) = limit.pop() else { return };
        if limit.has_backlog() {
            let when = self.now + limit.service_time;
            self.schedule(when, Event::ServeNext { server });
        }
        self.handle_message(wire, up, observer);
    }
}
