//! The step that follows a reply. In each function, the first rule that fits decides.

use super::{Resend, Tries};
use crate::Instant;
use crate::protocol::plain::Dialect;
use crate::protocol::{Effect, Fault, FaultKind, Request, Value, Verdict};

/// The outcome of the last write.
pub(crate) enum Outcome<'a> {
    /// A batch has replied nil for the request.
    Skipped,
    /// The stored result has this many bytes, which is more than the read has reserved.
    TooLarge(usize),
    /// The server has named the end of the lease, instead of cutting it.
    LeaseEnd,
    Answer(Answer),
    /// The server has replied with an error, or the connection has broken.
    Fault(&'a Fault),
    /// The test whether a plain command may release the lock has failed.
    FailedProbe(&'a Fault),
    /// A failover check has failed, or has found that the request must not be written.
    FailedCheck(&'a Fault),
}

/// The reply of a request that has run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) value: Value,
    pub(crate) verdict: Verdict,
    pub(crate) read: Instant,
}

/// The facts about the request and its server when the reply is read.
pub(crate) struct Facts<'a> {
    pub(crate) request: &'a Request,
    pub(crate) dialect: Dialect,
    /// Whether the request has been written, and not only the checks that precede it.
    pub(crate) is_written: bool,
    /// Whether the caller no longer wants the request to be written.
    pub(crate) is_withdrawn: bool,
    /// Whether the last redirect was ASK.
    pub(crate) is_asking: bool,
    /// Whether the last write followed [`Resend::IgnoredPause`], and has the grant record.
    pub(crate) skips_pause: bool,
    /// Whether the request has already met a refusal of EVALSHA.
    pub(crate) avoids_digests: bool,
    /// Whether another request has sent the script's source since this one was written.
    pub(crate) has_newer_upload: bool,
    /// Whether the script had a failover check, which a new call would not get.
    pub(crate) has_lost_gate: bool,
    pub(crate) is_cluster: bool,
    /// Whether any script has ever worked at this server.
    pub(crate) has_run_scripts: bool,
    /// Whether the request takes a free lock in spite of the pause that it meets.
    pub(crate) grants_at_once: bool,
    /// Set if the server may have forgotten grants, and the script can read the era record.
    pub(crate) gate: Option<GateFacts>,
}

/// The [`Facts`] about a server whose scripts have a failover check.
#[derive(Clone, Copy)]
pub(crate) struct GateFacts {
    /// Whether the connection has read the era record.
    pub(crate) knows_era: bool,
    /// Whether the request belongs to a valid holder that has not found its lock missing before.
    pub(crate) may_restore: bool,
    /// Set if the server can fail over. Only then can a proof end its pause.
    pub(crate) pause: Option<PauseFacts>,
}

/// The [`Facts`] about a pause that a proof can end.
#[derive(Clone, Copy)]
pub(crate) struct PauseFacts {
    /// Whether the connection has recently read the pause.
    pub(crate) is_known: bool,
    /// Whether acquires wait for a proof that is under way.
    pub(crate) has_pending_proof: bool,
    /// Whether a proof has succeeded since the request was written.
    pub(crate) has_newer_proof: bool,
}

/// The next step of an `Exchange`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step<'a> {
    /// Give this to the caller, after the replicas' word where that is needed.
    Accept(Answer),
    Resend(Resend<'a>),
    /// Send GET, and then fail. Scripts take a refused GET for a missing era record and reply this
    /// SETTLING, so only a GET of our own shows the refusal.
    Explain(&'a Fault),
    Fail(Fault),
    /// Fail, and close the connections, so that the next ones go to the current primary.
    LeaveReplica(&'a Fault),
    /// Fail with the refusal that began the fallbacks. That is this one, if there was none before.
    LackDialect(&'a Fault),
    /// Fail, because the quorum has decided without this server.
    Withdraw,
}

/// The step after `outcome`. `facts` is not called for the usual answers, such as a grant.
pub(crate) fn next_step<'a, 'b>(
    outcome: Outcome<'a>,
    tries: &Tries,
    facts: impl FnOnce() -> Facts<'b>,
) -> Step<'a> {
    match outcome {
        Outcome::Skipped => Step::Resend(Resend::SkippedByBatch),
        Outcome::TooLarge(length) => Step::Resend(Resend::LargeResult(length)),
        Outcome::LeaseEnd => Step::Resend(Resend::KnownLeaseEnd),
        Outcome::Answer(answer) => {
            let reason = match answer.verdict {
                Verdict::NotOurs => after_not_ours(tries, &facts()),
                Verdict::Paused => after_pause(tries, &facts()),
                Verdict::Granted
                | Verdict::Busy
                | Verdict::Done
                | Verdict::Data
                | Verdict::Unexpected => None,
            };
            reason.map_or(Step::Accept(answer), Step::Resend)
        }
        Outcome::Fault(fault) => after_fault(fault, tries, &facts()),
        Outcome::FailedProbe(fault) if !fault.may_pass() => fall_back(fault, &facts()),
        Outcome::FailedProbe(fault) | Outcome::FailedCheck(fault) => match facts() {
            Facts { is_written: true, .. } => Step::Fail(fault.clone()),
            facts => fail_or_find_successor(fault, tries, &facts),
        },
    }
}

/// The first reason that applies, and is within its limit.
fn first_allowed<'a>(tries: &Tries, rules: &[(bool, Resend<'a>)]) -> Option<Resend<'a>> {
    let applying = rules.iter().filter(|(applies, _)| *applies);
    applying.map(|(_, reason)| *reason).find(|reason| tries.allows(*reason))
}

fn after_not_ours(tries: &Tries, facts: &Facts<'_>) -> Option<Resend<'static>> {
    let reason = match facts.request.effect() {
        Effect::Lengthens | Effect::Replaces => Resend::ForgottenLease,
        Effect::Releases => Resend::ForgottenAtRelease,
        Effect::Takes | Effect::Records | Effect::Reads => return None,
    };
    (facts.gate?.may_restore && tries.allows(reason)).then_some(reason)
}

fn after_pause(tries: &Tries, facts: &Facts<'_>) -> Option<Resend<'static>> {
    if facts.grants_at_once {
        return Some(Resend::IgnoredPause);
    }
    let pause = facts.gate?.pause?;
    let rules = [
        (pause.has_pending_proof, Resend::PendingProof),
        (!pause.is_known, Resend::UnreadPause),
        (pause.has_newer_proof, Resend::CrossedProof),
    ];
    first_allowed(tries, &rules)
}

fn after_fault<'a>(fault: &'a Fault, tries: &Tries, facts: &Facts<'_>) -> Step<'a> {
    if facts.is_withdrawn {
        return Step::Withdraw;
    }
    let kind = facts.request.kind();
    let is_read = facts.request.effect() == Effect::Reads;
    let is_refusal = fault.is_command_refusal();
    let may_lack_era = is_refusal && facts.gate.is_some_and(|gate| !gate.knows_era);
    let is_moving = fault.is_in_moving_slot();
    let about_the_script = [
        (fault.refuses_digests() && !facts.avoids_digests, Resend::RefusedDigest(fault)),
        (fault.lacks_script() && facts.has_newer_upload, Resend::SharedUpload),
        (fault.lacks_script(), Resend::MissingScript),
        (is_moving && facts.skips_pause, Resend::IgnoredPauseInMovingSlot),
        (is_read && may_lack_era, Resend::ReadWithoutEra),
        (!is_read && (may_lack_era || fault.is_pause()), Resend::UncheckedEra),
        (is_refusal && facts.has_lost_gate, Resend::DeniedGate),
    ];
    if let Some(reason) = first_allowed(tries, &about_the_script) {
        return Step::Resend(reason);
    }
    if fault.is_pause() && fault.pause_left().is_none() && !tries.may_check_era() {
        return Step::Explain(fault);
    }
    if fault.is_misrouted_script() && (facts.is_cluster || facts.has_run_scripts) {
        return Step::Fail(Fault { kind: FaultKind::Unknown, ..fault.clone() });
    }
    let may_use_lock_alone =
        kind.works_in_moving_slot && facts.dialect == Dialect::Scripts && !facts.is_asking;
    let is_redirect = (fault.is_moved() || fault.is_ask()) && fault.redirect_address().is_some();
    let about_the_route = [
        (is_moving && may_use_lock_alone, Resend::MovingSlot),
        (fault.needs_login(), Resend::ExpiredLogin),
        (is_redirect && facts.is_cluster, Resend::Redirect(fault)),
    ];
    if let Some(reason) = first_allowed(tries, &about_the_route) {
        return Step::Resend(reason);
    }
    if fault.is_from_replica() {
        return Step::LeaveReplica(fault);
    }
    if is_refusal && kind.works_without_scripts {
        return fall_back(fault, facts);
    }
    fail_or_find_successor(fault, tries, facts)
}

fn fall_back<'a>(refusal: &'a Fault, facts: &Facts<'_>) -> Step<'a> {
    match facts.dialect.next() {
        Some(next) => Step::Resend(Resend::RefusedDialect(next, refusal)),
        None => Step::LackDialect(refusal),
    }
}

/// Fails the request, unless it has not run and may have come to a former owner of its slot.
fn fail_or_find_successor<'a>(fault: &'a Fault, tries: &Tries, facts: &Facts<'_>) -> Step<'a> {
    let reason = Resend::ClusterDown(fault);
    // The node of an ASK redirect is not the owner of the slot.
    match fault.is_cluster_down() && !facts.is_asking && tries.allows(reason) {
        true => Step::Resend(reason),
        false => Step::Fail(fault.clone()),
    }
}
