//! Each reason to send a request again, and how often it may.

use crate::protocol::Fault;
use crate::protocol::plain::Dialect;

/// How many redirects a request or a subscription follows. A request also counts each CLUSTER SLOTS
/// that it waits for.
pub(crate) const MAX_REDIRECTS: u32 = 5;
/// How often one request may ask a server for its replication id.
const MAX_ERA_CHECKS: u32 = 5;
/// How often one acquire is sent again because the pause that it met may have ended: to read the
/// pause, after waiting for a proof, and after a proof that crossed the acquire.
const MAX_PAUSE_RETRIES: u32 = 3;

/// Why a request is sent again. Each `Fault` is the server's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resend<'a> {
    /// A batch has skipped the request, so it is sent by itself.
    SkippedByBatch,
    /// The stored result has this many bytes, for which the read has to reserve room.
    LargeResult(usize),
    /// The extension may cut the lease, now that it knows where the lease ends.
    KnownLeaseEnd,

    /// The server refuses EVALSHA, so EVAL is tried.
    RefusedDigest(&'a Fault),
    /// The server lacks the script, so its source is sent.
    MissingScript,
    /// The server lacked the script, and another request has since sent its source. That runs
    /// before this repeat, which so needs only the digest.
    SharedUpload,
    /// The server refuses the dialect, so this weaker one is tried.
    RefusedDialect(Dialect, &'a Fault),
    /// The login has expired. A new connection fetches new credentials.
    ExpiredLogin,

    /// The node has replied MOVED or ASK.
    Redirect(&'a Fault),
    /// The slot is moving, so the lock key is used alone. Redis 6.2 replies ASK even if that key is
    /// still there.
    MovingSlot,
    /// The node has replied CLUSTERDOWN, as one does that was removed from its cluster. The request
    /// goes to its successor, if there is one.
    ClusterDown(&'a Fault),

    /// The mutex has `grant_at_once`, so it takes the lock by a script without a failover check.
    IgnoredPause,
    /// That script writes the grant record, which is out of reach while the slot moves.
    IgnoredPauseInMovingSlot,
    /// The client does not know of the pause. Reading it starts its proof, if one is possible.
    UnreadPause,
    /// A proof is under way, and may end the pause. The acquire waits for it.
    PendingProof,
    /// A proof has ended the pause since the acquire was written.
    CrossedProof,

    /// The script has replied SETTLING, or an ACL may have denied only the era record.
    UncheckedEra,
    /// An ACL may have denied a read only the era record. The read goes without its failover check,
    /// because `check_era.lua` can begin or lengthen a pause.
    ReadWithoutEra,
    /// Another request has meanwhile learned that the failover check is denied.
    DeniedGate,
    /// The server lacks `check_era.lua`, or refuses its digest.
    MissingEraScript,

    /// The server does not have a valid holder's lock, and may have forgotten it.
    ForgottenLease,
    /// The same for a release, which hands the lock on during a pause only after a restore.
    ForgottenAtRelease,
    /// `restore.lua` has refused a stale replication id. A restarted primary changes its id when
    /// its first replica connects.
    StaleRestore,
    /// The replication id has changed since the write, so the server may have lost it.
    NewHistory,
}

/// The tries of one request so far, counted for each limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tries {
    redirects: u32,
    era_checks: u32,
    pause_retries: u32,
    shared_uploads: u32,
    logins: u32,
    successors: u32,
    reads_without_era: u32,
    stale_restores: u32,
}

impl Tries {
    /// Whether the request may still be sent again for `reason`.
    pub(crate) fn allows(&self, reason: Resend<'_>) -> bool {
        let may_retry_pause = self.pause_retries < MAX_PAUSE_RETRIES;
        match reason {
            Resend::Redirect(_) => self.may_redirect(),
            Resend::UncheckedEra
            | Resend::MissingEraScript
            | Resend::ForgottenLease
            | Resend::NewHistory => self.may_check_era(),
            Resend::ForgottenAtRelease => self.era_checks == 0,
            Resend::UnreadPause => may_retry_pause && self.era_checks == 0,
            Resend::PendingProof | Resend::CrossedProof => may_retry_pause,
            // Behind a sharding proxy, the upload may have gone to another server.
            Resend::SharedUpload => self.shared_uploads == 0,
            Resend::ExpiredLogin => self.logins == 0,
            Resend::ClusterDown(_) => self.successors == 0,
            Resend::ReadWithoutEra => self.reads_without_era == 0,
            Resend::StaleRestore => self.stale_restores == 0,
            // Each of these changes the request, so that the same reply does not lead to it again.
            Resend::SkippedByBatch
            | Resend::KnownLeaseEnd
            | Resend::RefusedDigest(_)
            | Resend::RefusedDialect(..)
            | Resend::MovingSlot
            | Resend::IgnoredPause
            | Resend::IgnoredPauseInMovingSlot
            | Resend::DeniedGate => true,
            // Only the request's deadline limits these.
            Resend::LargeResult(_) | Resend::MissingScript => true,
        }
    }

    /// Records that the request is sent again for `reason`.
    pub(crate) fn count(&mut self, reason: Resend<'_>) {
        debug_assert!(self.allows(reason), "{reason:?} is beyond its limit");
        match reason {
            Resend::Redirect(_) => self.count_redirect(),
            Resend::MissingEraScript => self.count_era_check(),
            Resend::UnreadPause | Resend::PendingProof | Resend::CrossedProof => {
                self.pause_retries += 1;
            }
            Resend::SharedUpload => self.shared_uploads += 1,
            Resend::ExpiredLogin => self.logins += 1,
            Resend::ClusterDown(_) => self.successors += 1,
            Resend::ReadWithoutEra => self.reads_without_era += 1,
            Resend::StaleRestore => self.stale_restores += 1,
            // The `check_era.lua` that follows counts when it is sent.
            Resend::UncheckedEra
            | Resend::ForgottenLease
            | Resend::ForgottenAtRelease
            | Resend::NewHistory => {}
            Resend::SkippedByBatch
            | Resend::LargeResult(_)
            | Resend::KnownLeaseEnd
            | Resend::RefusedDigest(_)
            | Resend::MissingScript
            | Resend::RefusedDialect(..)
            | Resend::MovingSlot
            | Resend::IgnoredPause
            | Resend::IgnoredPauseInMovingSlot
            | Resend::DeniedGate => {}
        }
    }

    pub(crate) fn may_redirect(&self) -> bool {
        self.redirects < MAX_REDIRECTS
    }

    pub(crate) fn was_redirected(&self) -> bool {
        self.redirects > 0
    }

    pub(crate) fn count_redirect(&mut self) {
        self.redirects += 1;
    }

    pub(crate) fn reset_redirects(&mut self) {
        self.redirects = 0;
    }

    pub(crate) fn may_check_era(&self) -> bool {
        self.era_checks < MAX_ERA_CHECKS
    }

    pub(crate) fn count_era_check(&mut self) {
        self.era_checks += 1;
    }

    /// Whether the request has neither asked for the replication id nor met a pause.
    pub(crate) fn is_before_first_check(&self) -> bool {
        self.era_checks == 0 && self.pause_retries == 0
    }

    /// Whether the request is a read that goes without its failover check.
    pub(crate) fn omits_era(&self) -> bool {
        self.reads_without_era > 0
    }
}
