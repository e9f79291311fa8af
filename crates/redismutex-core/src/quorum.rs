//! Counting the votes of several servers (Redlock, <https://redis.io/topics/distlock>).
//!
//! The servers decide by majority. A fault does not count as a refusal, because the server may have
//! executed the request.

mod reading;

pub use reading::InspectGoal;

use crate::machine::{Refusal, Response};
use crate::protocol::{
    AcquireReply, BusyReply, Effect, Fault, FaultKind, Inspection, OwnerReply, Request, Value,
    failover,
};
use crate::{Instant, TimeLimits};
use reading::{InspectTally, ReplyIndex};
use std::time::Duration;

/// If a majority has answered and its votes are split, the other servers get twice the time that
/// the majority took, and at least this long.
const MIN_SPLIT_VOTE_TIMEOUT: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vote {
    Granted,
    Refused,
    Fault,
}

/// Counts the votes of one round, and combines them into one response.
#[derive(Debug)]
pub struct Ballot {
    kind: RequestKind,
    voters: usize,
    begun: Instant,
    votes: Vec<(Vote, Response)>,
    /// For an inspect, the parsed reply of each vote that is no fault.
    inspections: InspectTally,
    /// How many of the votes that count as faults are of servers that were not asked.
    skipped: usize,
}

/// What a ballot votes on, which decides how its replies are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Acquire,
    /// Takes over a lock that its holder has given away.
    Adopt,
    /// Needs the holder's owner token, like a renewal or a release.
    Owner,
    Inspect,
}

impl Ballot {
    /// Starts a round for `request` among `voters` servers.
    pub fn new(request: &Request, voters: usize, begun: Instant) -> Self {
        let kind = match request.effect() {
            Effect::Takes if request.is_adoption() => RequestKind::Adopt,
            Effect::Takes => RequestKind::Acquire,
            Effect::Reads => RequestKind::Inspect,
            Effect::Lengthens | Effect::Replaces | Effect::Releases | Effect::Records => {
                RequestKind::Owner
            }
        };
        Self {
            kind,
            voters,
            begun,
            votes: Vec::with_capacity(voters),
            inspections: InspectTally::new(voters),
            skipped: 0,
        }
    }

    pub(crate) fn set_goal(&mut self, goal: InspectGoal) {
        self.inspections.goal = goal;
    }

    /// Whether a majority has answered an acquire or an inspect without agreeing. The remaining
    /// servers get little time: they may be down, and partial grants block other clients.
    pub(crate) fn is_split(&self) -> bool {
        self.is_split_by(self.tally(Vote::Granted) + self.tally(Vote::Refused))
            || self.inspections.may_close()
    }

    /// How long a round that is found split at `now` stays open.
    pub(crate) fn split_timeout(&self, now: Instant, limits: TimeLimits) -> Duration {
        let shortest = match (self.kind, &self.inspections.goal) {
            // This read blocks nobody and is not repeated, so it can wait for a distant server.
            (RequestKind::Inspect, InspectGoal::Holder) => limits.last_voters(),
            _ => MIN_SPLIT_VOTE_TIMEOUT,
        };
        (self.begun.until(now) * 2).max(shortest)
    }

    fn tally(&self, vote: Vote) -> usize {
        self.votes.iter().filter(|(it, _)| *it == vote).count()
    }

    /// Only an acquire can be split. An adoption has no rival, so it waits for every server's vote.
    fn is_split_by(&self, voted: usize) -> bool {
        self.kind == RequestKind::Acquire && voted > self.voters / 2
    }

    /// The rest of a server's failover pause, if that is why it has not granted the lock.
    pub(crate) fn pause_left(&self, answered: &Response) -> Option<Duration> {
        if !matches!(self.kind, RequestKind::Acquire | RequestKind::Adopt) {
            return None;
        }
        match AcquireReply::parse(answered.reply.as_ref().ok()?) {
            Ok(AcquireReply::Busy(BusyReply { pause_left, .. })) => pause_left,
            _ => None,
        }
    }

    /// Counts a server that the release of a failed try has skipped. A busy one would answer "not
    /// ours". One that loads is no such answer, because a stray vote may then block the lock.
    pub(crate) fn skip(&mut self, refusal: Refusal) -> Option<Response> {
        debug_assert_eq!(self.kind, RequestKind::Owner, "only a release skips servers");
        let reply = match refusal {
            Refusal::Busy => Ok(Value::Int(0)),
            Refusal::Loading => {
                self.skipped += 1;
                Err(Fault::not_sent("the server is loading its data"))
            }
        };
        self.count(self.answered(self.begun, reply))
    }

    /// Counts one server's response. Returns the combined response once the round is decided.
    pub fn count(&mut self, mut answered: Response) -> Option<Response> {
        debug_assert!(self.votes.len() < self.voters, "each server votes once");
        // A server in its failover pause may have forgotten a grant, so it has no vote.
        if let Some(left) = self.pause_left(&answered) {
            answered.reply = Err(failover::fault(left));
        }
        if self.kind == RequestKind::Inspect {
            return self.count_inspection(answered);
        }
        self.votes.push((self.vote(&answered), answered));
        self.decide()
    }

    /// The combined response, or `None` while the round waits for the missing votes.
    fn decide(&self) -> Option<Response> {
        let quorum = majority(self.voters);
        let granted = self.tally(Vote::Granted);
        let refused = self.tally(Vote::Refused);
        let missing = self.voters - self.votes.len();
        if granted >= quorum {
            return Some(self.granted(quorum));
        }
        // A release is done once every server that may have had a vote has answered.
        let lacks_only_skipped = self.skipped > 0 && self.tally(Vote::Fault) == self.skipped;
        if lacks_only_skipped && !self.rules_out_majority(refused) {
            return (missing == 0).then(|| self.answered(self.begun, Ok(Value::Int(0))));
        }
        let may_be_granted = granted + missing >= quorum;
        if may_be_granted {
            return None;
        }
        self.refusal_or_fault(granted, refused, missing)
    }

    /// Decides a round that can no longer be granted.
    fn refusal_or_fault(&self, granted: usize, refused: usize, missing: usize) -> Option<Response> {
        let is_refused_by =
            |refusals| self.rules_out_majority(refusals) || self.is_split_by(granted + refusals);
        if is_refused_by(refused) {
            return Some(self.close());
        }
        // A refusal or a wrong setting tells the caller more than an outage, so it is worth a wait.
        if is_refused_by(refused + missing) || self.may_find_wrong_setting(missing) {
            return None;
        }
        Some(self.unavailable(granted + refused))
    }

    /// Whether the other servers are too few to grant. Of an even number, half refusing is enough.
    fn rules_out_majority(&self, refusals: usize) -> bool {
        refusals > self.voters - majority(self.voters)
    }

    fn wrong_settings(&self) -> impl Iterator<Item = &Fault> {
        self.faults().filter(|fault| fault.is_wrong_setting())
    }

    /// Whether the `missing` votes decide if an acquire has met an outage or a wrong setting.
    fn may_find_wrong_setting(&self, missing: usize) -> bool {
        let wrong = self.wrong_settings().count();
        self.kind == RequestKind::Acquire
            && wrong > 0
            && !is_wrong_for_quorum(wrong, self.voters)
            && is_wrong_for_quorum(wrong + missing, self.voters)
    }

    fn vote(&self, answered: &Response) -> Vote {
        let Ok(value) = &answered.reply else { return Vote::Fault };
        match self.kind {
            RequestKind::Inspect => Vote::Granted,
            RequestKind::Acquire | RequestKind::Adopt => match AcquireReply::parse(value) {
                Ok(AcquireReply::Granted(_)) => Vote::Granted,
                Ok(AcquireReply::Busy(_)) => Vote::Refused,
                Err(_) => Vote::Fault,
            },
            RequestKind::Owner => match OwnerReply::parse(value) {
                Ok(OwnerReply::Done) => Vote::Granted,
                Ok(OwnerReply::NotOurs) => Vote::Refused,
                Err(_) => Vote::Fault,
            },
        }
    }

    /// The combined grant. Its lease counts from the send time of the `quorum`-th most recent
    /// grant, because fewer than a majority hold the lock once that one has expired.
    fn granted(&self, quorum: usize) -> Response {
        let granted = self.votes.iter().filter(|(vote, _)| *vote == Vote::Granted);
        let mut granted: Vec<_> = granted.map(|(_, answered)| answered).collect();
        debug_assert!(granted.len() > self.voters / 2, "only a majority grants");
        granted.sort_by_key(|answered| std::cmp::Reverse(answered.sent));
        let fences = granted.iter().filter_map(|it| it.reply.as_ref().ok()?.count());
        let reply = match self.kind {
            RequestKind::Owner => Value::Int(1),
            // Use the greatest fence: it grows from grant to grant as long as the servers' clocks
            // differ by less than the time between two grants.
            _ => fences.max().map_or(Value::Bytes(b"OK".to_vec()), |it| Value::Int(it as i64)),
        };
        self.answered(granted[quorum - 1].sent, Ok(reply))
    }

    /// Ends the round with a refusal. It omits the holder's remaining lease, so waiters poll. An
    /// inspect ends with the replies that it has.
    pub(crate) fn close(&self) -> Response {
        let reply = match self.kind {
            RequestKind::Inspect => return self.inspection(self.inspections.without_agreement()),
            RequestKind::Owner => Value::Int(0),
            _ => Value::List([0, -1, 0, 1].map(Value::Int).into()),
        };
        debug_assert!(self.tally(Vote::Granted) < majority(self.voters), "a grant is not refused");
        debug_assert!(self.tally(Vote::Refused) > 0 || self.is_split(), "faults are no refusal");
        self.answered(self.begun, Ok(reply))
    }

    fn unavailable(&self, answered: usize) -> Response {
        let voters = self.voters;
        let is_wrong = is_wrong_for_quorum(self.wrong_settings().count(), voters);
        // The outage of other servers changes nothing then, and must not hide the cause.
        let faults: Vec<_> = match self.kind {
            RequestKind::Acquire if is_wrong => self.wrong_settings().collect(),
            _ => self.faults().collect(),
        };
        let is_silence = faults.iter().all(|fault| fault.is_silence());
        let verb = if is_silence { "answered" } else { "accepted the request" };
        // A round ends once too many have failed, so a healthy server may not have replied yet.
        let unfailed = voters - self.faults().count();
        let causes = in_order(faults.iter().copied());
        let joined = if answered >= majority(voters) {
            self.disagreement()
        } else if (1..majority(voters)).contains(&unfailed) {
            let summary = format!("at most {}", too_few(unfailed, voters, verb));
            Fault::joined(FaultKind::Unknown, &summary, causes)
        } else {
            Fault::joined(FaultKind::Unknown, &too_few(answered, voters, verb), causes)
        };
        // The combined fault gets the first of these kinds that any server's fault has.
        let kinds = [FaultKind::Unknown, FaultKind::Refusing, FaultKind::NotSent];
        let kind = kinds.into_iter().find(|kind| faults.iter().any(|fault| fault.kind == *kind));
        // If some servers may have executed the request, the outcome is unknown: a retry would get
        // "not ours" from them although the lock was ours.
        let may_be_done = self.votes.len() < voters || self.tally(Vote::Granted) > 0;
        let is_in_doubt =
            matches!(self.kind, RequestKind::Owner | RequestKind::Adopt) && may_be_done;
        let kind = if is_in_doubt { Some(FaultKind::Unknown) } else { kind };
        let paused =
            kind.and_then(|kind| failover::quorum_fault(kind, voters, majority(voters), &faults));
        let fault = paused.unwrap_or_else(|| match (kind, faults.first()) {
            // If all faults are permanent, report the first.
            (None, Some(first)) => (*first).clone(),
            (kind, _) => Fault { kind: kind.unwrap_or(FaultKind::Unknown), ..joined },
        });
        let are_all = |is: fn(&Fault) -> bool| !faults.is_empty() && faults.iter().copied().all(is);
        let fault = match (are_all(Fault::is_timeout), are_all(Fault::is_wrong_setting)) {
            (true, _) => fault.timed_out(),
            (false, true) => fault.of_wrong_setting(),
            (false, false) => fault,
        };
        self.answered(self.begun, Err(fault))
    }

    fn count_inspection(&mut self, mut answered: Response) -> Option<Response> {
        match answered.reply.as_ref().map(Inspection::parse) {
            Ok(Ok(seen)) => self.inspections.replies.push(seen),
            Ok(Err(fault)) => answered.reply = Err(fault),
            Err(_) => {}
        }
        self.votes.push((self.vote(&answered), answered));
        match self.inspections.certain() {
            None => (self.votes.len() == self.voters).then(|| self.close()),
            decision => Some(self.inspection(decision)),
        }
    }

    /// The reply that the [`InspectTally`] has decided on, or the reason why there is none.
    fn inspection(&self, decision: Option<ReplyIndex>) -> Response {
        let mut replies = self.votes.iter().map(|(_, it)| it).filter(|it| it.reply.is_ok());
        match decision.and_then(|ReplyIndex(index)| replies.nth(index)) {
            Some(response) => response.clone(),
            None if self.inspections.has_majority() => {
                self.answered(self.begun, Err(self.disagreement()))
            }
            None => self.unavailable(self.inspections.replies.len()),
        }
    }

    /// The fault for a majority that has answered, but not alike.
    fn disagreement(&self) -> Fault {
        let why = "the servers that answered disagree about the lock's holder";
        Fault::joined(
            FaultKind::Unknown,
            "",
            [&Fault::unknown(why)].into_iter().chain(self.faults()),
        )
    }

    fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.votes.iter().filter_map(|(_, it)| it.reply.as_ref().err())
    }

    fn answered(&self, sent: Instant, reply: Result<Value, Fault>) -> Response {
        let read = self.votes.iter().map(|(_, it)| it.read).max().unwrap_or(self.begun);
        Response { sent, read, connection: None, reply }
    }
}

/// How many of `voters` decide.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether a quorum of `voters` fails because of the client's settings, if `wrong` of them say so.
/// That takes so many that the others have no majority.
pub(crate) fn is_wrong_for_quorum(wrong: usize, voters: usize) -> bool {
    voters - wrong < majority(voters)
}

/// The summary of a missing majority, before its causes. `did` is a verb, such as "answered".
pub(crate) fn too_few(count: usize, voters: usize, did: &str) -> String {
    format!("{count} of {voters} servers {did}, {} are needed: ", majority(voters))
}

/// Sorts `faults`, so that their joined message does not depend on the order of the failures.
pub(crate) fn in_order<'a>(faults: impl Iterator<Item = &'a Fault>) -> Vec<&'a Fault> {
    let mut faults: Vec<_> = faults.collect();
    faults.sort_unstable_by_key(|fault| &fault.message);
    faults
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Command, LockKeys};

    const START: Instant = Instant(1_000);

    fn ballot(voters: usize) -> Ballot {
        let keys = LockKeys::of(b"key").unwrap().into();
        let command = Command::Renew { token: "token".into(), expiry: std::time::Duration::ZERO };
        Ballot::new(&Request { keys, command }, voters, START)
    }

    fn answer(vote: Vote, sent: u64) -> Response {
        let reply = match vote {
            Vote::Granted => Ok(Value::Int(1)),
            Vote::Refused => Ok(Value::Int(0)),
            Vote::Fault => Err(Fault::unknown("silence")),
        };
        Response { sent: Instant(sent), read: Instant(sent), connection: None, reply }
    }

    #[test]
    fn release_of_a_failed_try_is_repeated_only_if_a_stray_vote_can_block_the_lock() {
        use {Refusal::*, Vote::*};
        let is_done = |skipped: &[Refusal], votes: &[Vote]| {
            let mut ballot = ballot(3);
            let foregone = skipped.iter().find_map(|refusal| ballot.skip(*refusal));
            let count = |vote: &Vote| ballot.count(answer(*vote, 1_000));
            foregone.or_else(|| votes.iter().find_map(count)).unwrap().reply.is_ok()
        };
        assert!(is_done(&[Busy, Busy], &[]));
        assert!(is_done(&[Loading, Loading, Loading], &[]));
        assert!(is_done(&[Loading, Busy], &[Granted]));
        assert!(is_done(&[Loading, Loading], &[Granted]));
        assert!(is_done(&[Busy], &[Refused, Fault]));
        assert!(!is_done(&[Loading, Busy], &[Fault]));
        assert!(!is_done(&[Loading, Loading], &[Fault]));
    }

    /// The first decision that the votes lead to, if any.
    fn verdict(voters: usize, votes: &[Vote]) -> Option<Vote> {
        let mut ballot = ballot(voters);
        let decided = votes.iter().find_map(|vote| ballot.count(answer(*vote, 1_000)))?;
        Some(ballot.vote(&decided))
    }

    #[test]
    fn four_voters_two_against_two_is_refused() {
        use Vote::{Granted, Refused};
        assert_eq!(verdict(4, &[Granted, Refused, Granted, Refused]), Some(Refused));
        assert_eq!(verdict(4, &[Refused, Refused]), Some(Refused));
        assert_eq!(verdict(2, &[Granted, Refused]), Some(Refused));
    }

    #[test]
    fn dead_minority_decides_nothing() {
        use Vote::{Fault, Granted};
        assert_eq!(verdict(3, &[Fault, Granted]), None);
        assert_eq!(verdict(3, &[Fault, Granted, Granted]), Some(Granted));
        assert_eq!(verdict(3, &[Fault, Fault]), Some(Fault));
    }

    /// The first server has released the lock, so it would answer a retry with "not ours".
    #[test]
    fn release_that_one_server_has_done_may_have_run() {
        let mut ballot = ballot(3);
        let not_sent = Response { reply: Err(Fault::not_sent("closed")), ..answer(Vote::Fault, 1) };
        assert_eq!(ballot.count(answer(Vote::Granted, 1)), None);
        assert_eq!(ballot.count(answer(Vote::Refused, 1)), None);
        let decided = ballot.count(not_sent).expect("all have answered");
        assert!(decided.reply.unwrap_err().may_have_run());
    }

    #[test]
    fn undecided_release_does_not_say_that_too_few_have_answered() {
        let mut ballot = ballot(3);
        let votes = [Vote::Granted, Vote::Refused, Vote::Fault];
        let decided = votes.into_iter().find_map(|vote| ballot.count(answer(vote, 1)));
        let message = decided.unwrap().reply.unwrap_err().message;
        assert!(message.contains("disagree") && message.ends_with("silence"), "{message}");
    }

    /// The silent server may be about to execute the release.
    #[test]
    fn release_that_a_server_has_not_answered_may_have_run() {
        let mut ballot = ballot(3);
        let not_sent = Response { reply: Err(Fault::not_sent("closed")), ..answer(Vote::Fault, 1) };
        assert_eq!(ballot.count(not_sent.clone()), None);
        let decided = ballot.count(not_sent).expect("two are needed");
        assert!(decided.reply.unwrap_err().may_have_run());
    }

    /// A round for an acquire, or for an adoption from `giver`.
    fn acquire(giver: Option<&str>) -> Ballot {
        let keys = LockKeys::of(b"key").unwrap().into();
        let command = Command::Acquire {
            token: "token".into(),
            expiry: std::time::Duration::ZERO,
            label: "".into(),
            entry: None,
            first_entry: None,
            window: std::time::Duration::ZERO,
            ticket: 0,
            giver: giver.map(Into::into),
            caller_age: None,
            reserved_bytes: None,
        };
        Ballot::new(&Request { keys, command }, 3, START)
    }

    /// An adoption that gave up early would release the lock on the servers that had granted it.
    #[test]
    fn lock_that_is_handed_over_waits_for_every_vote() {
        let busy = Response { reply: Ok(Value::Bytes(b"-1".to_vec())), ..answer(Vote::Refused, 1) };
        let split = |mut ballot: Ballot| {
            assert_eq!(ballot.count(answer(Vote::Granted, 1)), None);
            assert_eq!(ballot.count(busy.clone()), None);
            let is_split = ballot.is_split();
            (is_split, ballot.count(answer(Vote::Fault, 1)).expect("all have answered").reply)
        };
        let (is_split, reply) = split(acquire(Some("giver")));
        assert!(!is_split && reply.unwrap_err().may_have_run());
        assert!(matches!(split(acquire(None)), (true, Ok(_))));
    }

    #[test]
    fn split_votes_with_a_dead_minority_are_busy() {
        let mut ballot = acquire(None);
        let busy = Value::Bytes(b"-1".to_vec());
        assert_eq!(ballot.count(answer(Vote::Fault, 1)), None);
        assert_eq!(ballot.count(answer(Vote::Granted, 1)), None);
        let refused = ballot.count(Response { reply: Ok(busy), ..answer(Vote::Refused, 1) });
        assert_eq!(ballot.vote(&refused.expect("all have voted")), Vote::Refused);
    }

    #[test]
    fn server_that_pauses_does_not_vote() {
        let mut ballot = acquire(None);
        let pause_left = Value::List([1, 0, 0, 0, 4_200].map(Value::Int).into());
        let pause_left = Response { reply: Ok(pause_left), ..answer(Vote::Refused, 1) };
        assert_eq!(ballot.count(pause_left.clone()), None);
        let fault = ballot.count(pause_left).expect("one is left").reply.unwrap_err();
        assert!(fault.may_pass() && fault.message.contains("paused for 4.2s"), "{fault}");
    }

    #[test]
    fn every_full_vote_is_decided() {
        const ALL: [Vote; 3] = [Vote::Granted, Vote::Refused, Vote::Fault];
        for voters in 2..=6 {
            for code in 0..3usize.pow(voters as u32) {
                let votes: Vec<_> =
                    (0..voters).map(|i| ALL[code / 3usize.pow(i as u32) % 3]).collect();
                let granted = votes.iter().filter(|vote| **vote == Vote::Granted).count();
                let verdict = verdict(voters, &votes).expect("all have voted");
                assert_eq!(verdict == Vote::Granted, granted > voters / 2, "{votes:?}");
            }
        }
    }

    #[test]
    fn lease_counts_from_the_quorum_th_latest_request() {
        let mut ballot = ballot(3);
        assert_eq!(ballot.count(answer(Vote::Granted, 5)), None);
        assert_eq!(ballot.count(answer(Vote::Granted, 9)).unwrap().sent, Instant(5));
    }

    #[test]
    fn one_voter_of_three_does_not_decide_that_a_setting_is_wrong() {
        assert_eq!([1, 2].map(|wrong| is_wrong_for_quorum(wrong, 3)), [false, true]);
        assert_eq!([2, 3].map(|wrong| is_wrong_for_quorum(wrong, 5)), [false, true]);
    }
}
