use super::*;
use crate::machine::Subscription;
use crate::protocol::{Fault, Gate, Script, Value};
use crate::{Fence, Instant, Settings};
use std::time::Duration;

const START: Instant = Instant(1_000_000_000);
const SECOND: Duration = Duration::from_secs(1);
const GRANTED: Reply = Ok(Value::Int(1_700_000_000_000_000));
const BUSY: Reply = Ok(Value::Int(-1_700_000_000_000_000));
const DONE: Reply = Ok(Value::Int(1));
const NOT_OURS: Reply = Ok(Value::Int(0));

fn silence() -> Reply {
    Err(Fault::unknown("connection reset"))
}

fn acquisition(settings: &Settings) -> Acquisition {
    Acquisition::new(b"key", "token", settings, true, START).unwrap()
}

fn grant() -> Grant {
    let mut acquisition = acquisition(&Settings::default());
    assert!(matches!(acquisition.step(START), Ok(Step::Ask(_))));
    acquisition.answered(START, GRANTED);
    match acquisition.step(START) {
        Ok(Step::Done(grant)) => grant,
        step => panic!("{:?}", step.map(|_| "no grant")),
    }
}

#[test]
fn grant_counts_from_when_its_request_was_handed_out() {
    let mut acquisition = acquisition(&Settings::default());
    assert!(matches!(acquisition.step(START), Ok(Step::Ask(_))));
    let late = START + SECOND * 3;
    acquisition.answered(late, GRANTED);
    let Ok(Step::Done(grant)) = acquisition.step(late) else { panic!("no grant") };
    assert_eq!(grant.fence(), Some(Fence(1_700_000_000_000_000)));
    assert!(grant.remaining(late) < SECOND * 4);
    assert!(grant.loss(late).is_none() && grant.loss(late + SECOND * 4).is_some());
}

#[test]
fn grant_that_reaches_nobody_is_given_back_and_not_renewed() {
    let mut acquisition = acquisition(&Settings::default());
    assert!(matches!(acquisition.step(START), Ok(Step::Ask(_))));
    acquisition.answered(START, GRANTED);
    let Ok(Step::Done(grant)) = acquisition.step(START) else { panic!("no grant") };
    let mut cleanup = acquisition.cleanup(START).unwrap();
    assert!(matches!(cleanup.step(START), Step::Ask(_)) && !cleanup.is_in_doubt());
    assert!(matches!(grant.renew().step(START), Ok(Step::Done(None))));
}

/// The client may have repeated a request that has run.
#[test]
fn refused_login_is_no_proof_that_nothing_was_granted() {
    for refusal in ["WRONGPASS invalid username-password pair", "NOAUTH Authentication required."] {
        let mut acquisition = acquisition(&Settings::default());
        assert!(matches!(acquisition.step(START), Ok(Step::Ask(_))));
        acquisition.answered(START, Err(Fault::of_server(refusal)));
        assert!(matches!(acquisition.step(START), Err(Error::Fault { .. })));
        assert!(acquisition.cleanup(START).unwrap().is_in_doubt());
    }
}

/// Each denied call leaves such a release behind, so they would pile up.
#[test]
fn release_slows_down_if_the_acl_has_denied_the_request_with_a_queue_entry() {
    let denied = || Err(Fault::of_server("NOPERM No permissions to access a key"));
    let settings = Settings { expiry: Duration::from_hours(1), ..Settings::default() };
    let mut acquisition = acquisition(&settings);
    acquisition.subscribed(START, Subscription::Impossible);
    let Ok(Step::Ask(request)) = acquisition.step(START) else { panic!("no request") };
    assert!(matches!(request.command, Command::Acquire { entry: Some(_), .. }));
    acquisition.answered(START, denied());
    let mut cleanup = acquisition.cleanup(START).unwrap();
    let (mut now, mut longest) = (START, Duration::ZERO);
    while now < START + SECOND * 90 {
        match cleanup.step(now) {
            Step::Ask(_) => cleanup.answered(now, denied()),
            Step::Wait(sleep) => (now, longest) = (now + sleep, longest.max(sleep)),
            Step::Done(()) => panic!("the release was given up"),
        }
    }
    assert_eq!(longest, SECOND * 30);
}

#[test]
fn refused_login_is_no_proof_that_a_lease_was_not_shortened() {
    let grant = grant();
    let mut extension = grant.extend(SECOND).unwrap();
    assert!(matches!(extension.step(START), Ok(Step::Ask(_))));
    extension.answered(START, Err(Fault::of_server("WRONGPASS invalid username-password pair")));
    assert!(grant.remaining(START) <= SECOND, "{:?}", grant.remaining(START));
}

#[test]
fn busy_waiter_queues_at_once_and_gives_up_in_time() {
    let mut acquisition = acquisition(&Settings::default());
    let (mut now, mut queued_at) = (START, None);
    let failure = loop {
        match acquisition.step(now) {
            Ok(Step::Ask(Request { command: Command::Acquire { entry, .. }, .. })) => {
                queued_at = queued_at.or(entry.map(|_| now));
                acquisition.answered(now, BUSY);
            }
            Ok(Step::Wait(sleep)) => now = now + sleep,
            Ok(_) => panic!("neither a question nor a pause"),
            Err(error) => break error,
        }
    };
    assert!(matches!(failure, Error::Busy { waited, .. } if waited >= SECOND * 5), "{failure}");
    assert_eq!(queued_at, Some(START));
    assert!(acquisition.cleanup(now).is_some(), "its place in the queue is to be given back");
}

#[test]
fn waiter_that_subscribes_late_sends_no_ticket_with_its_first_entry() {
    let mut acquisition = acquisition(&Settings::default());
    let mut asked = |subscription| {
        acquisition.subscribed(START, subscription);
        acquisition.look(START);
        let Ok(Step::Ask(request)) = acquisition.step(START) else { panic!("no request") };
        acquisition.answered(START, BUSY);
        let Command::Acquire { entry, ticket, .. } = request.command else { panic!("no acquire") };
        (entry, ticket)
    };
    assert_eq!(asked(Subscription::NoQueue), (None, 0));
    let (entry, ticket) = asked(Subscription::Stands("redismutex:1f".into()));
    assert!(entry.is_some() && ticket == 0);
    let id = crate::protocol::Waiter::parse(entry.as_ref().unwrap()).unwrap().id;
    assert_eq!(id, Settings::default().wait.block_time.as_secs() * 10u64.pow(14), "its block time");
    assert_eq!(asked(Subscription::Impossible).0, entry, "a waiter has one entry");
}

#[test]
fn adoption_never_takes_a_lock_anew() {
    let settings = Settings::default();
    let mut adoption = Acquisition::adopt(b"key", "giver", "me", &settings, true, START).unwrap();
    let Ok(Step::Ask(request)) = adoption.step(START) else { panic!("no request") };
    assert_eq!(request.script(), Script::Adopt(Gate::Off));
    adoption.answered(START, BUSY);
    assert!(matches!(adoption.step(START), Err(Error::Lost { .. })));
}

#[test]
fn unanswered_acquisition_is_released_until_its_lease_ends() {
    let mut acquisition = acquisition(&Settings::default().for_single_try());
    assert!(matches!(acquisition.step(START), Ok(Step::Ask(_))));
    let mut cleanup = acquisition.cleanup(START).unwrap();
    assert!(cleanup.is_in_doubt());
    let mut now = START;
    loop {
        match cleanup.step(now) {
            Step::Ask(_) => cleanup.answered(now, DONE),
            Step::Wait(sleep) => now = now + sleep,
            Step::Done(()) => break,
        }
    }
    assert!(now >= START + Settings::default().expiry);
}

#[test]
fn dropped_extension_may_still_cut_the_lease() {
    let grant = grant();
    let mut extension = grant.extend(SECOND).unwrap();
    assert!(matches!(extension.step(START), Ok(Step::Ask(_))));
    drop(extension);
    let mut renewal = grant.renew();
    assert!(matches!(renewal.step(START), Ok(Step::Ask(_))));
    renewal.answered(START, DONE);
    assert!(grant.remaining(START) <= SECOND, "{:?}", grant.remaining(START));
}

/// A client may send each request over another connection of its pool.
#[test]
fn later_reply_rules_out_no_unanswered_extension() {
    let grant = grant();
    assert!(matches!(grant.extend(SECOND).unwrap().step(START), Ok(Step::Ask(_))));
    for now in [START + SECOND / 4, START + SECOND / 2] {
        let mut renewal = grant.renew();
        assert!(matches!(renewal.step(now), Ok(Step::Ask(_))));
        renewal.answered(now, DONE);
        assert!(grant.remaining(now) <= SECOND, "{:?}", grant.remaining(now));
    }
}

#[test]
fn later_reply_rules_out_no_unanswered_acquire() {
    let mut acquisition = acquisition(&Settings::default());
    for reply in [silence(), BUSY] {
        assert!(matches!(acquisition.step(START), Ok(Step::Ask(_))));
        acquisition.answered(START, reply);
    }
    assert!(acquisition.cleanup(START).unwrap().is_in_doubt());
}

#[test]
fn renewal_asks_again_until_it_is_answered() {
    let grant = grant();
    let mut renewal = grant.renew();
    assert!(matches!(renewal.step(START), Ok(Step::Ask(_))));
    renewal.answered(START, silence());
    let Ok(Step::Wait(sleep)) = renewal.step(START) else { panic!("no back-off") };
    let later = START + sleep;
    assert!(matches!(renewal.step(later), Ok(Step::Ask(_))));
    renewal.answered(later, DONE);
    assert!(matches!(renewal.step(later), Ok(Step::Done(Some(_)))));
}

#[test]
fn release_of_an_expired_grant_says_why_it_was_lost() {
    let (grant, late) = (grant(), START + SECOND * 8);
    let mut release = grant.release(late);
    assert!(matches!(release.step(late), Ok(Step::Ask(_))));
    release.answered(late, NOT_OURS);
    assert!(matches!(release.step(late), Err(Error::Lost { reason: Some(_), .. })));
}

#[test]
fn downgrade_ends_the_writer_and_adopts_its_lock_as_a_reader() {
    let (writer, now) = (grant(), START + SECOND * 3);
    let left = writer.remaining(now);
    let mut downgrade = writer.downgrade(now, false).unwrap();
    assert!(!writer.is_valid(now) && writer.loss(now).is_none());
    let Ok(Step::Ask(request)) = downgrade.step(now) else { panic!("no request") };
    assert_eq!(request.script(), Script::AdoptShare(Gate::Off));
    downgrade.answered(now, GRANTED);
    let Ok(Step::Done(reader)) = downgrade.step(now) else { panic!("no grant") };
    assert!(reader.remaining(now).abs_diff(left) < SECOND / 1000, "the lease does not start again");
    assert!(matches!(reader.downgrade(now, true), Err(Error::Invalid { .. })));
    assert!(reader.is_valid(now));
    assert!(matches!(grant().downgrade(START + SECOND * 8, true), Err(Error::Lost { .. })));
}

#[test]
fn loss_blames_the_process_only_if_its_timer_has_stalled_too() {
    let loss_after = |ticks: &[u32]| {
        let grant = grant();
        for second in ticks {
            grant.on_timer(START + SECOND * *second);
        }
        grant.loss(START + SECOND * 60).unwrap().to_string()
    };
    assert!(loss_after(&[1, 60]).contains("this process was stalled"));
    assert!(loss_after(&[1, 4, 6, 60]).contains("the server did not answer"));
}
