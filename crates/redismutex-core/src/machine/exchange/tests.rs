//! The table of steps: a row for each reason to send again, and for each pair that can meet.

use super::*;
use crate::Instant;
use crate::protocol::failover::WaitReply;
use crate::protocol::plain::Dialect;
use crate::protocol::{Command, Fault, FaultKind, LockKeys, Request, Value, Verdict};
use Call::{Acquire, EndRun, Read, Release, Renew};
use Fact::*;
use Reply::{Check, Error, LeaseEnd, Probe, Says, Skipped, TooLarge};
use std::sync::Arc;
use std::time::Duration;

const NO_EVALSHA: &str = "NOPERM this user has no permissions to run the 'evalsha' command";
const NO_KEY: &str = "NOPERM this user has no permissions to access one of the keys";
const NOSCRIPT: &str = "NOSCRIPT No matching script";
const NOAUTH: &str = "NOAUTH Authentication required";
const MOVED: &str = "MOVED 3999 127.0.0.1:6381";
const ASK: &str = "ASK 3999 127.0.0.1:6381";
const TRYAGAIN: &str = "TRYAGAIN Multiple keys request during rehashing of slot";
const DOWN: &str = "CLUSTERDOWN The cluster is down";
const SETTLING: &str = "SETTLING no client has checked yet";
const MISROUTED: &str = "ERR Script attempted to access a non local key";
const READONLY: &str = "READONLY You can't write against a read only replica";

#[derive(Clone, Copy, Debug)]
enum Call {
    Acquire,
    Renew,
    Release,
    Read,
    /// It has no fallback, and cannot use the lock key alone.
    EndRun,
}

#[derive(Clone, Copy, Debug)]
enum Reply {
    Skipped,
    TooLarge,
    LeaseEnd,
    Says(Verdict),
    Error(&'static str),
    Probe(&'static str),
    Check(&'static str),
}

/// How the [`Facts`] differ from those of a written script at a single server without a gate.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fact {
    In(Dialect),
    Unwritten,
    Withdrawn,
    Asking,
    SkipsPause,
    AvoidsDigests,
    NewerUpload,
    LostGate,
    Cluster,
    RanScripts,
    GrantsAtOnce,
    /// The script has a gate. The facts below imply that.
    Gated,
    UnknownEra,
    Holder,
    /// The server can fail over. The facts below imply that.
    KnownPause,
    UnknownPause,
    PendingProof,
    NewerProof,
}

/// The steps of each row, if the same reply keeps coming. `×∞` marks a reason that [`Tries`]
/// does not limit.
type Row = (Call, Reply, &'static [Fact], &'static str);

#[rustfmt::skip]
const EACH_REASON: &[Row] = &[
    (Acquire, Skipped, &[], "SkippedByBatch ×∞"),
    (Acquire, TooLarge, &[], "LargeResult ×∞"),
    (Renew, LeaseEnd, &[], "KnownLeaseEnd ×∞"),
    (Acquire, Error(NO_EVALSHA), &[], "RefusedDigest ×∞"),
    (Acquire, Error(NOSCRIPT), &[], "MissingScript ×∞"),
    (Acquire, Error(NO_KEY), &[], "RefusedDialect ×∞"),
    (Acquire, Probe(NO_KEY), &[In(Dialect::DelIfEq)], "RefusedDialect ×∞"),
    (Acquire, Error(NOAUTH), &[], "ExpiredLogin ×1, Fail"),
    (Acquire, Error(MOVED), &[Cluster], "Redirect ×5, Fail"),
    (EndRun, Error(ASK), &[Cluster], "Redirect ×5, Fail"),
    (Acquire, Error(TRYAGAIN), &[Cluster], "MovingSlot ×∞"),
    (Acquire, Error(DOWN), &[Cluster], "ClusterDown ×1, Fail"),
    (Acquire, Check(DOWN), &[Cluster, Unwritten], "ClusterDown ×1, Fail"),
    (Acquire, Probe(DOWN), &[Cluster, Unwritten], "ClusterDown ×1, Fail"),
    (Acquire, Says(Verdict::Paused), &[GrantsAtOnce], "IgnoredPause ×∞"),
    (Acquire, Error(TRYAGAIN), &[SkipsPause, In(Dialect::LockOnly)], "IgnoredPauseInMovingSlot ×∞"),
    (Acquire, Says(Verdict::Paused), &[UnknownPause], "UnreadPause ×1, Accept"),
    (Acquire, Says(Verdict::Paused), &[PendingProof], "PendingProof ×3, Accept"),
    (Acquire, Says(Verdict::Paused), &[NewerProof], "CrossedProof ×3, Accept"),
    (Acquire, Error(SETTLING), &[Gated], "UncheckedEra ×5, Explain"),
    (EndRun, Error(NO_KEY), &[UnknownEra], "UncheckedEra ×5, Fail"),
    (EndRun, Error(NO_KEY), &[LostGate], "DeniedGate ×∞"),
    (Renew, Says(Verdict::NotOurs), &[Holder], "ForgottenLease ×5, Accept"),
    (Release, Says(Verdict::NotOurs), &[Holder], "ForgottenAtRelease ×1, Accept"),
];

#[rustfmt::skip]
const PAIRS: &[Row] = &[
    (Acquire, Error(NOSCRIPT), &[NewerUpload], "SharedUpload ×1, MissingScript ×∞"),
    (Acquire, Error(NO_EVALSHA), &[UnknownEra], "RefusedDigest ×∞"),
    (Read, Error(NO_EVALSHA), &[UnknownEra], "RefusedDigest ×∞"),
    (Acquire, Error(NO_EVALSHA), &[LostGate], "RefusedDigest ×∞"),
    (Acquire, Error(NO_EVALSHA), &[AvoidsDigests], "RefusedDialect ×∞"),
    (Acquire, Error(NO_KEY), &[UnknownEra], "UncheckedEra ×5, RefusedDialect ×∞"),
    (Acquire, Error(NO_KEY), &[UnknownEra, LostGate], "UncheckedEra ×5, DeniedGate ×∞"),
    (Read, Error(NO_KEY), &[UnknownEra], "ReadWithoutEra ×1, RefusedDialect ×∞"),
    (Read, Error(NO_KEY), &[UnknownEra, LostGate], "ReadWithoutEra ×1, DeniedGate ×∞"),
    (Acquire, Error(NO_KEY), &[LostGate], "DeniedGate ×∞"),
    (Acquire, Error(MISROUTED), &[], "RefusedDialect ×∞"),
    (Acquire, Error(MISROUTED), &[Cluster], "Fail as unknown"),
    (Acquire, Error(MISROUTED), &[RanScripts], "Fail as unknown"),
    (Acquire, Error(MISROUTED), &[Cluster, UnknownEra], "UncheckedEra ×5, Fail as unknown"),
    (Acquire, Error(MISROUTED), &[Cluster, LostGate], "DeniedGate ×∞"),
    (Acquire, Error(ASK), &[Cluster], "MovingSlot ×∞"),
    (Acquire, Error(ASK), &[Cluster, SkipsPause], "IgnoredPauseInMovingSlot ×∞"),
    (Acquire, Error(ASK), &[Cluster, SkipsPause, In(Dialect::LockOnly)], "IgnoredPauseInMovingSlot ×∞"),
    (Acquire, Error(ASK), &[Cluster, In(Dialect::LockOnly)], "Redirect ×5, Fail"),
    (Acquire, Error(ASK), &[Cluster, Asking], "Redirect ×5, Fail"),
    (Acquire, Says(Verdict::Paused), &[GrantsAtOnce, PendingProof], "IgnoredPause ×∞"),
    (Acquire, Says(Verdict::Paused), &[GrantsAtOnce, UnknownPause], "IgnoredPause ×∞"),
    (Acquire, Says(Verdict::Paused), &[GrantsAtOnce, NewerProof], "IgnoredPause ×∞"),
    (Acquire, Says(Verdict::Paused), &[PendingProof, UnknownPause], "PendingProof ×3, Accept"),
    (Acquire, Says(Verdict::Paused), &[PendingProof, NewerProof], "PendingProof ×3, Accept"),
    (Acquire, Says(Verdict::Paused), &[UnknownPause, NewerProof], "UnreadPause ×1, CrossedProof ×2, Accept"),
];

#[rustfmt::skip]
const NO_REASON: &[Row] = &[
    (Acquire, Says(Verdict::Paused), &[Gated], "Accept"),
    (Acquire, Says(Verdict::Paused), &[KnownPause], "Accept"),
    (Renew, Says(Verdict::NotOurs), &[], "Accept"),
    (Renew, Says(Verdict::NotOurs), &[Gated], "Accept"),
    (EndRun, Says(Verdict::NotOurs), &[Holder], "Accept"),
    (Acquire, Error(NOSCRIPT), &[Withdrawn], "Withdraw"),
    (Acquire, Error(MOVED), &[], "Fail"),
    (Acquire, Error("MOVED"), &[Cluster], "Fail"),
    (Acquire, Error(TRYAGAIN), &[Cluster, In(Dialect::LockOnly)], "Fail"),
    (Acquire, Error(DOWN), &[Cluster, Asking], "Fail"),
    (Acquire, Check(DOWN), &[Cluster], "Fail"),
    (Acquire, Probe(DOWN), &[Cluster], "Fail"),
    (Read, Error(SETTLING), &[Gated], "Fail"),
    (Acquire, Error(READONLY), &[], "LeaveReplica"),
    (EndRun, Error(NO_KEY), &[], "Fail"),
    (Acquire, Error(NO_KEY), &[In(Dialect::DelEx)], "LackDialect"),
    (Acquire, Probe(NO_KEY), &[In(Dialect::DelEx)], "LackDialect"),
];

fn request(call: Call) -> Request {
    let token = Arc::<str>::from("token");
    let expiry = Duration::from_secs(10);
    let command = match call {
        Acquire => Command::bare_acquire(token, expiry),
        Renew => Command::Renew { token, expiry },
        Release => Command::release_by_token(token),
        Read => Command::INSPECT_HOLDERS,
        EndRun => Command::OnceEnd {
            token,
            exit_code: None,
            run: None,
            then: crate::protocol::AfterRecord::Hold,
        },
    };
    Request { keys: Arc::new(LockKeys::of(b"key").unwrap()), command }
}

fn facts<'a>(request: &'a Request, given: &[Fact]) -> Facts<'a> {
    let has = |fact| given.contains(&fact);
    let fails_over = [KnownPause, UnknownPause, PendingProof, NewerProof].into_iter().any(has);
    let pause = fails_over.then_some(PauseFacts {
        is_known: !has(UnknownPause),
        has_pending_proof: has(PendingProof),
        has_newer_proof: has(NewerProof),
    });
    let is_gated = fails_over || [Gated, UnknownEra, Holder].into_iter().any(has);
    let gate = GateFacts { knows_era: !has(UnknownEra), may_restore: has(Holder), pause };
    let dialect = given.iter().find_map(|fact| if let In(it) = fact { Some(*it) } else { None });
    Facts {
        request,
        dialect: dialect.unwrap_or_default(),
        is_written: !has(Unwritten),
        is_withdrawn: has(Withdrawn),
        is_asking: has(Asking),
        skips_pause: has(SkipsPause),
        avoids_digests: has(AvoidsDigests),
        has_newer_upload: has(NewerUpload),
        has_lost_gate: has(LostGate),
        is_cluster: has(Cluster),
        has_run_scripts: has(RanScripts),
        grants_at_once: has(GrantsAtOnce),
        gate: is_gated.then_some(gate),
    }
}

fn answer(verdict: Verdict) -> Answer {
    Answer { value: Value::Nil, verdict, read: Instant(0) }
}

/// The name of an enum's variant.
fn name(variant: &impl std::fmt::Debug) -> String {
    format!("{variant:?}").split('(').next().unwrap().to_owned()
}

/// Counts `reason`, and the `check_era.lua` that the engine sends for it.
fn count(tries: &mut Tries, reason: Resend<'_>) {
    use Resend::{ForgottenAtRelease, ForgottenLease, NewHistory, UncheckedEra, UnreadPause};
    tries.count(reason);
    if [UncheckedEra, ForgottenLease, ForgottenAtRelease, NewHistory, UnreadPause].contains(&reason)
    {
        tries.count_era_check();
    }
}

fn steps(call: Call, reply: Reply, given: &[Fact]) -> String {
    const ENDLESS: usize = 20;
    let request = request(call);
    let error = if let Error(text) | Probe(text) | Check(text) = reply { text } else { "" };
    let fault = Fault::of_server(error);
    let mut tries = Tries::default();
    let mut reasons = Vec::new();
    let end = loop {
        let outcome = match reply {
            Skipped => Outcome::Skipped,
            TooLarge => Outcome::TooLarge(1),
            LeaseEnd => Outcome::LeaseEnd,
            Says(verdict) => Outcome::Answer(answer(verdict)),
            Error(_) => Outcome::Fault(&fault),
            Probe(_) => Outcome::FailedProbe(&fault),
            Check(_) => Outcome::FailedCheck(&fault),
        };
        match next_step(outcome, &tries, || facts(&request, given)) {
            Step::Resend(_) if reasons.len() == 2 * ENDLESS => break None,
            Step::Resend(reason) => {
                count(&mut tries, reason);
                reasons.push(name(&reason));
            }
            Step::Fail(failure) if failure != fault => {
                assert_eq!(failure.kind, FaultKind::Unknown);
                break Some("Fail as unknown".to_owned());
            }
            end => break Some(name(&end)),
        }
    };
    let runs = reasons.chunk_by(|one, next| one == next).map(|run| match run.len() {
        ENDLESS.. => format!("{} ×∞", run[0]),
        times => format!("{} ×{times}", run[0]),
    });
    runs.chain(end).collect::<Vec<_>>().join(", ")
}

#[test]
fn each_reply_leads_to_the_steps_of_its_row() {
    for (call, reply, given, expected) in [EACH_REASON, PAIRS, NO_REASON].concat() {
        assert_eq!(steps(call, reply, given), expected, "{call:?}, {reply:?}, {given:?}");
    }
}

#[test]
fn usual_answers_need_no_facts() {
    use Verdict::{Busy, Data, Done, Granted, Unexpected};
    for verdict in [Granted, Busy, Done, Data, Unexpected] {
        let outcome = Outcome::Answer(answer(verdict));
        let step = next_step(outcome, &Tries::default(), || panic!("{verdict:?} reads the facts"));
        assert_eq!(step, Step::Accept(answer(verdict)));
    }
}

#[test]
fn missing_era_script_counts_among_the_checks_of_the_era() {
    let mut tries = Tries::default();
    for _ in 0..5 {
        assert!(tries.allows(Resend::MissingEraScript));
        tries.count(Resend::MissingEraScript);
    }
    assert!(!tries.allows(Resend::MissingEraScript));
    assert!(!tries.allows(Resend::UncheckedEra));
}

#[test]
fn refused_restore_is_repeated_once_before_the_release() {
    let mut tries = Tries::default();
    assert_eq!(after_restore(Ok(Verdict::Done), &tries), AfterRestore::Release);
    let repeat = AfterRestore::Resend(Resend::StaleRestore);
    assert_eq!(after_restore(Ok(Verdict::NotOurs), &tries), repeat);
    tries.count(Resend::StaleRestore);
    assert_eq!(after_restore(Ok(Verdict::NotOurs), &tries), AfterRestore::Release);
}

#[test]
fn restore_that_has_not_run_is_handled_like_its_release() {
    for (error, expected) in [
        (NOSCRIPT, "HandleAsReply"),
        (NO_EVALSHA, "HandleAsReply"),
        (MOVED, "HandleAsReply"),
        (TRYAGAIN, "HandleAsReply"),
        (NO_KEY, "Fail"),
        (READONLY, "Fail"),
    ] {
        let step = after_restore(Err(Fault::of_server(error)), &Tries::default());
        assert_eq!(name(&step), expected, "{error}");
    }
}

#[test]
fn write_is_repeated_if_the_history_has_changed_behind_it() {
    use WrittenHistory::{Known, Unavailable, Unread};
    let reply = |is_primary, history: Option<&str>| WaitReply {
        has_backlog: true,
        replicas: 1,
        is_primary,
        history: history.map(Into::into),
        lags: Vec::new(),
    };
    let repeat = || AfterWait::Resend(Resend::NewHistory);
    let mut tries = Tries::default();
    for (written, reply, expected) in [
        (Known("old"), reply(true, Some("old")), AfterWait::CountReplicas),
        (Known("old"), reply(true, None), AfterWait::CountReplicas),
        (Unavailable, reply(true, Some("new")), AfterWait::CountReplicas),
        (Known("old"), reply(true, Some("new")), repeat()),
        (Unread, reply(true, Some("new")), repeat()),
        (Known("old"), reply(false, Some("new")), AfterWait::LeaveReplica),
    ] {
        assert_eq!(after_wait(&reply, written, &tries), expected);
    }
    (0..5).for_each(|_| count(&mut tries, Resend::NewHistory));
    assert_eq!(after_wait(&reply(true, Some("new")), Known("old"), &tries), AfterWait::GiveUp);
}
