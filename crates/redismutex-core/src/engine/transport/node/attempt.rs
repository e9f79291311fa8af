//! One attempt to connect, and the spare attempt that a holder begins beside a silent one.

use crate::Instant;
use crate::engine::env::{ConnectOptions, DialStage, Env};
use crate::protocol::Fault;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// An attempt to connect.
///
/// A proxy may accept a connection during an outage and never answer it. Its time limit is as long
/// as the shortest wait at a young server, in which a holder has to get there. So a holder begins a
/// spare attempt beside a silent one. The first goes on, because it may only be slow, and only its
/// failure counts.
pub(crate) struct Attempt<E: Env> {
    first: E::Dial,
    /// `None` for a connection that no holder depends on.
    spare: Option<Box<Spare<E>>>,
}

struct Spare<E: Env> {
    options: ConnectOptions,
    dial: Option<E::Dial>,
    /// When to look whether the attempts are silent.
    timer: E::Sleep,
}

impl<E: Env> Attempt<E> {
    pub(super) fn new(env: &E, options: ConnectOptions) -> Self {
        Self { first: env.dial(options), spare: None }
    }

    pub(super) fn with_spare(env: &E, options: ConnectOptions) -> Self {
        let timer = env.sleep_until(spare_at(env, env.now()));
        let spare = Spare { options: options.clone(), dial: None, timer };
        Self { first: env.dial(options), spare: Some(Box::new(spare)) }
    }

    /// See [`Env::step`].
    pub(super) fn step(&self) -> String {
        E::step(&self.first)
    }

    /// See [`Env::stage`].
    pub(super) fn stage(&self) -> DialStage {
        E::stage(&self.first)
    }

    /// When a step of either attempt was last answered.
    pub(super) fn last_reply(&self) -> Option<Instant> {
        let spare = self.spare.as_ref().and_then(|it| it.dial.as_ref());
        E::last_reply(&self.first).max(spare.and_then(E::last_reply))
    }

    /// As `last_reply`, and TCP's handshake counts too, although the host of a frozen server
    /// completes that.
    pub(super) fn last_step(&self) -> Option<Instant> {
        match self.stage() {
            DialStage::Handshake(accepted) => self.last_reply().max(Some(accepted)),
            DialStage::Delayed | DialStage::FetchingLogin | DialStage::Opening => self.last_reply(),
        }
    }

    /// See [`Env::wrong_setting`].
    pub(super) fn wrong_setting(&self) -> Option<Fault> {
        E::wrong_setting(&self.first)
    }

    /// `is_urgent`: whether a holder waits for this connection to check a restarted server.
    /// `discarded` gets each spare attempt that has ended, for the caller to drop after unlocking.
    pub(super) fn poll(
        &mut self,
        env: &E,
        is_urgent: impl Fn() -> bool,
        discarded: &mut Vec<E::Dial>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Arc<E::Connection>, Fault>> {
        if let Poll::Ready(outcome) = Pin::new(&mut self.first).poll(cx) {
            return Poll::Ready(outcome);
        }
        loop {
            let heard = self.last_reply();
            let Some(spare) = &mut self.spare else { return Poll::Pending };
            match spare.dial.as_mut().map(|dial| Pin::new(dial).poll(cx)) {
                Some(Poll::Ready(Ok(connection))) => return Poll::Ready(Ok(connection)),
                Some(Poll::Ready(Err(_))) => discarded.extend(spare.dial.take()),
                Some(Poll::Pending) | None => {}
            }
            std::task::ready!(Pin::new(&mut spare.timer).poll(cx));
            let now = env.now();
            let answered_until = heard.map(|it| spare_at(env, it)).filter(|it| now < *it);
            if answered_until.is_none() && is_urgent() {
                discarded.extend(spare.dial.replace(env.dial(spare.options.clone())));
            }
            spare.timer = env.sleep_until(answered_until.unwrap_or_else(|| spare_at(env, now)));
        }
    }
}

/// When a spare attempt begins after silence from `since` on: within a second on a fast link.
fn spare_at(env: &impl Env, since: Instant) -> Instant {
    since + env.limits().for_leases().late_reply() * 3 / 4
}
