//! The declarations of longer leases that a client has sent to one server.
//!
//! A declaration travels ahead of its request, so it costs no round trip. It has *settled* once no
//! single failover can lose it: when every known replica has the family's last raise, or when that
//! raise is 10 s old.

use crate::engine::connection::{Connection, Lane};
use crate::engine::replica_check::{CheckRequest, ReplicaCheck};
use crate::engine::shared_reply::SharedReply;
use crate::protocol::failover::declaration::{DeclareCall, Family, LastRaise};
use crate::protocol::{Fault, FaultKind};
use crate::sync::{Mutex, lock, rank};
use crate::{ConnectionId, Instant};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

/// A declaration is repeated after this time, in case the server has lost the hash.
const SERVES_FOR: Duration = Duration::from_secs(10);
/// One slow replica must not cost 10 s, but each WAIT that fails holds up its connection.
const MOST_WAITS: usize = 3;

/// The last declaration of each family, on each of a server's two connections.
#[derive(Default)]
pub(crate) struct Declarations {
    sent: Mutex<[BTreeMap<Family, Arc<Declaration>>; 2], { rank::SHARED_REQUEST }>,
    has_warned: AtomicBool,
}

/// One call of `declare.lua`.
pub(crate) struct Declaration {
    connection: ConnectionId,
    bound_s: u64,
    reply: Arc<SharedReply>,
    /// The WAITs that have asked whether the replicas have a recent raise.
    waits: [OnceLock<Arc<ReplicaCheck>>; MOST_WAITS],
    /// Whether no request has to look at it again: it has settled, or was refused.
    is_done: AtomicBool,
}

/// What the replies so far say of a [`Declaration`].
pub(crate) enum Settlement {
    Settled,
    /// The server will not take it.
    Refused(Fault),
    /// It has to be sent again.
    Failed(Fault),
    /// It has settled if WAIT finds this many replicas.
    NeedsWait(u32),
    /// It has settled for the requests that are sent from this time on.
    SettlesAt(Instant),
}

impl Declarations {
    /// The declaration that covers a lease of `bound_s` in `family` on `connection` at `now`.
    pub(crate) fn serving(
        &self,
        (lane, connection): (Lane, ConnectionId),
        (family, bound_s): (Family, u64),
        now: Instant,
    ) -> Option<Arc<Declaration>> {
        let last = self.last(lane, connection, family)?;
        let covers = now < last.reply.sent + SERVES_FOR && bound_s <= last.bound_s;
        let has_failed = || last.fault().is_some_and(|fault| is_passing(&fault));
        (covers && !has_failed()).then_some(last)
    }

    fn last(
        &self,
        lane: Lane,
        connection: ConnectionId,
        family: Family,
    ) -> Option<Arc<Declaration>> {
        let sent = lock(&self.sent);
        sent[lane as usize].get(&family).filter(|it| it.connection == connection).cloned()
    }

    /// Queues `call`. The caller calls `send_queued`.
    pub(crate) fn queue(
        &self,
        lane: Lane,
        connection: &impl Connection,
        call: DeclareCall<'_>,
        now: Instant,
    ) -> Option<Arc<Declaration>> {
        let DeclareCall { family, bound_s, .. } = call;
        // A holder repeats its declaration for as long as the server refuses writes.
        let last = self.last(lane, connection.id(), family);
        let is_repeat = last.and_then(|it| it.fault()).is_some_and(|it| it.is_write_stop());
        let command = if is_repeat { call.repeated_command() } else { call.command() };
        let declaration = Arc::new(Declaration {
            connection: connection.id(),
            bound_s,
            reply: SharedReply::new(connection.queue(&[command]).pop()?, now),
            waits: Default::default(),
            is_done: AtomicBool::new(false),
        });
        // The former one may still have wakers, so it is dropped after unlocking.
        let former = lock(&self.sent)[lane as usize].insert(family, declaration.clone());
        drop(former);
        Some(declaration)
    }

    /// Returns true only once, so that the warning of a refusal is not repeated.
    pub(crate) fn should_warn(&self) -> bool {
        !self.has_warned.swap(true, Ordering::Relaxed)
    }
}

impl Declaration {
    pub(crate) fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Relaxed)
    }

    /// The fault of a declaration that is not done, if that has arrived.
    fn fault(&self) -> Option<Fault> {
        if self.is_done() || !self.reply.is_there() {
            return None;
        }
        let Poll::Ready(reply) = self.reply.poll(&Context::from_waker(Waker::noop())) else {
            return None;
        };
        reply.0.as_ref().err().cloned()
    }

    /// Reads the replies, for a request that was sent at `sent`.
    /// `known_replicas` counts those that the server may not list too.
    pub(crate) fn poll(
        &self,
        known_replicas: u32,
        sent: Instant,
        cx: &Context<'_>,
    ) -> Poll<Settlement> {
        let settlement = ready!(self.judge(known_replicas, sent, cx));
        if let Settlement::Settled | Settlement::Refused(_) = settlement {
            self.is_done.store(true, Ordering::Relaxed);
        }
        Poll::Ready(settlement)
    }

    fn judge(&self, known_replicas: u32, sent: Instant, cx: &Context<'_>) -> Poll<Settlement> {
        let (reply, read) = &*ready!(self.reply.poll(cx));
        let raise = match reply.as_ref().map(LastRaise::parse) {
            Ok(Some(raise)) => raise,
            Ok(None) => {
                let fault = Fault::new(FaultKind::Nonsense, "unexpected reply to declare.lua");
                return Poll::Ready(Settlement::Refused(fault));
            }
            Err(fault) if is_passing(fault) => {
                return Poll::Ready(Settlement::Failed(fault.clone()));
            }
            Err(fault) => return Poll::Ready(Settlement::Refused(fault.clone())),
        };
        let needed = raise.replicas.count().max(known_replicas);
        if raise.settles_in.is_zero() || needed == 0 {
            return Poll::Ready(Settlement::Settled);
        }
        let by_age = Settlement::SettlesAt(*read + raise.settles_in);
        // A WAIT that must fail would only hold up the connection.
        if raise.replicas.live < needed {
            return Poll::Ready(by_age);
        }
        for wait in &self.waits {
            let Some(wait) = wait.get() else { return Poll::Ready(Settlement::NeedsWait(needed)) };
            match ready!(wait.poll(cx)) {
                Ok(reply) if reply.is_primary && reply.replicas >= needed.into() => {
                    return Poll::Ready(Settlement::Settled);
                }
                // No request waits for two.
                Ok(_) if wait.sent < sent => {}
                Ok(_) | Err(_) => break,
            }
        }
        Poll::Ready(by_age)
    }

    /// Sends the next WAIT.
    pub(crate) fn send_wait(&self, connection: &impl Connection, request: CheckRequest) {
        let Some(wait) = self.waits.iter().find(|wait| wait.get().is_none()) else { return };
        wait.get_or_init(|| request.awaiting(connection.queue(&request.commands())));
        connection.send_queued();
    }
}

fn is_passing(fault: &Fault) -> bool {
    let needs_source = fault.lacks_script() || fault.refuses_digests();
    (fault.may_pass() || fault.needs_login() || needs_source) && !fault.is_about_key()
}
