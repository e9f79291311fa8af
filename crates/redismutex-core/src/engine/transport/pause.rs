//! Explains and reports a failover pause that an acquire has met.

use crate::Instant;
use crate::engine::connection::{Connection as _, Lane};
use crate::engine::env::Env;
use crate::engine::event::{Event, EventKind};
use crate::engine::transport::node::Node;
use crate::protocol::failover::{self, EraReport, PauseCause, PauseOrigin};
use crate::protocol::{Fault, Key, LockKeys};
use std::sync::Arc;
use std::time::Duration;

/// Reports that `node` pauses for `left`, by its reply to a request of `sent`. Returns the fault
/// that explains the pause. `keys` is needed only in a cluster. The wait at a young server is left
/// to the caller, which reports it only if it lasts.
pub(crate) fn met<E: Env>(
    node: &Node<E>,
    keys: Option<&LockKeys>,
    sent: Instant,
    left: Duration,
) -> Fault {
    let reports = last_reports(node, keys);
    if let Some((server, slot)) = &reports
        && slot.as_ref().unwrap_or(server).is_young_wait()
        && let Some(eras) = node.eras()
    {
        return eras.young.fault_at(&node.env().address(), left);
    }
    let origin = reports.as_ref().map(|(server, slot)| PauseOrigin::of(server, slot.as_deref()));
    let since = reports.filter(|(server, _)| !server.left.is_zero()).map(|it| it.0.since.clone());
    let env = node.env();
    let eras = node.eras();
    let may_evict = node.current(Lane::Callers).is_some_and(|it| it.facts().may_evict);
    let full_pause = |origin| failover::fault_at(&env.address(), left, origin, may_evict);
    let fault = match origin.unwrap_or(PauseOrigin::Unknown) {
        PauseOrigin::Server(PauseCause::Restart) | PauseOrigin::Unknown
            if eras.is_some_and(|it| it.always_pauses(sent) && it.young.is_due_to_clock(sent)) =>
        {
            failover::clock_fault_at(&env.address(), left)
        }
        PauseOrigin::Server(PauseCause::Restart) | PauseOrigin::Unknown
            if eras.is_some_and(|it| it.protection.pauses_for_leases()) =>
        {
            full_pause(PauseOrigin::RestartOrFailover)
        }
        origin if eras.is_some_and(|it| it.protection.is_by_slot()) => {
            full_pause(origin.in_cluster())
        }
        origin => full_pause(origin),
    };
    report(env, since, fault.clone());
    fault
}

/// Reports the pause that `fault` explains. The event has no key, because it is about the server.
pub(crate) fn report(env: &impl Env, since: Option<String>, fault: Fault) {
    let kind = EventKind::Paused { server: env.address(), since, fault };
    env.report(Event { key: Key::new(b""), label: "".into(), kind });
}

/// The last replies of `check_era.lua` about the server and, in a cluster, about the lock's slot.
fn last_reports<E: Env>(
    node: &Node<E>,
    keys: Option<&LockKeys>,
) -> Option<(Arc<EraReport>, Option<Arc<EraReport>>)> {
    let eras = node.eras()?;
    let connection = node.current(Lane::Callers)?.id();
    let keys = if eras.protection.is_by_slot() { keys } else { None };
    let slot = keys.and_then(|keys| eras.cache.get(Lane::Callers, connection, keys.slot())?.report);
    Some((eras.cache.server_report(Lane::Callers, connection)?, slot))
}
