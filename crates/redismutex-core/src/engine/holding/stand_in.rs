//! The requests of a [`StandIn`](crate::machine::StandIn): its reclaims, which the watchdog sends,
//! and its release.

use crate::Instant;
use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::lease::Lease;
use crate::engine::lease::background::Job;
use crate::engine::servers::Servers;
use crate::engine::servers::dispatch::Dispatch;
use crate::machine::{AFTER_LEASE, PendingRelease, Response, StandInStep};
use crate::protocol::{Request, stand_in_token};
use std::sync::Arc;
use std::time::Duration;

/// A reclaim in flight.
pub(super) struct Reclaim {
    /// The id of the lease's renewal job, which goes on for the stand-in.
    job_id: u64,
    lease: Arc<Lease>,
    expiry: Duration,
}

impl Reclaim {
    /// Takes over the job of a lease that can no longer be renewed. Returns the request to await,
    /// if one is due.
    pub(super) fn begin<E: Env>(
        servers: &Servers<E>,
        job_id: u64,
        lease: Arc<Lease>,
        now: Instant,
    ) -> Option<(Self, Dispatch<E>)> {
        // A quorum's restore displaces nobody, so a stand-in could cost a valid holder its vote.
        let is_possible = lease.may_have_stand_in()
            && !servers.is_quorum()
            && servers.has_full_scripts(&lease.keys);
        let step = match is_possible {
            true => lease.with_stand_in(|stand_in, state| stand_in.step(now, state)),
            false => StandInStep::End,
        };
        let next_step_at = match step {
            StandInStep::Reclaim { expiry, only_renews } => {
                let lost = (lease.token.clone(), lease.label.clone(), lease.fence?);
                let request = Request::reclaim(lease.keys.clone(), lost, expiry, only_renews);
                let ask = servers.ask(Lane::Background, request, Instant::NEVER);
                return Some((Self { job_id, lease, expiry }, ask));
            }
            StandInStep::WaitUntil(when) => Some(when),
            StandInStep::End => None,
        };
        go_on(servers, job_id, lease, next_step_at);
        None
    }

    pub(super) fn finish<E: Env>(
        self,
        servers: &Servers<E>,
        ask: &Dispatch<E>,
        response: &Response,
    ) {
        let now = servers.env().now();
        let written = ask.doubt();
        let next_step_at = self
            .lease
            .with_stand_in(|stand_in, _| stand_in.on_response(now, self.expiry, response, written));
        go_on(servers, self.job_id, self.lease, next_step_at);
    }
}

/// Schedules the stand-in's next step, or ends it if it has none.
fn go_on<E: Env>(servers: &Servers<E>, job_id: u64, lease: Arc<Lease>, when: Option<Instant>) {
    let background = &servers.inbox().background;
    if let Some(when) = when {
        return background.reschedule(job_id, Job::Renew(lease), when);
    }
    background.cancel(job_id);
    if let Some(release) = last_release(servers, &lease) {
        background.schedule_release(release, servers.env().now());
    }
}

/// Ends the stand-in of a guard that has ended, and sends its release as a dropped guard does.
pub(super) fn end<E: Env>(servers: &Servers<E>, lease: &Lease) {
    if let Some(release) = last_release(servers, lease) {
        servers.release_detached(release);
    }
}

/// Ends the stand-in, and returns its release if it may have the key. That restores nothing first,
/// because a restore would end the pause for a lock whose successor the server may have forgotten.
fn last_release<E: Env>(servers: &Servers<E>, lease: &Lease) -> Option<PendingRelease> {
    let doubt = lease.with_stand_in(|stand_in, _| stand_in.end())?;
    let longest_lease = lease.expiry();
    let until = servers.env().now() + longest_lease + AFTER_LEASE;
    let release = PendingRelease::new(lease.keys.clone(), stand_in_token(lease.fence?), until);
    Some(PendingRelease { doubt, longest_lease, kept_until: lease.kept_until(), ..release })
}
