use super::*;
use crate::ConnectionId;
use crate::protocol::Command;
use crate::protocol::Value;

const START: Instant = Instant(1_000_000_000_000);
const SECOND: Duration = Duration::from_secs(1);

fn lease(expiry: Duration, hold_until: Option<Instant>) -> LeaseState {
    LeaseState::new(deadline(START, expiry), expiry, hold_until)
}

fn reply(sent: Instant, connection: u64, done: i64) -> Response {
    let connection = Some(ConnectionId(connection));
    Response { sent, read: sent, connection, reply: Ok(Value::Int(done)) }
}

fn silence(sent: Instant) -> Response {
    Response::fault(sent, sent, Some(ConnectionId(1)), Fault::unknown("no reply"))
}

/// Sends an extension and hears that it is done.
fn extended(lease: &mut LeaseState, at: Instant, expiry: Duration) {
    let extension = lease.extend(at, expiry).unwrap();
    lease.written(at, &extension, Some(ConnectionId(1)));
    assert!(matches!(
        lease.on_response(at, &extension, reply(at, 1, 1)),
        ExtensionResult::Extended(_)
    ));
}

#[test]
fn renewal_counts_from_its_sending() {
    let mut lease = lease(SECOND * 6, None);
    let sent = START + SECOND;
    let renewal = lease.renew(sent, false).unwrap();
    lease.on_response(sent + SECOND, &renewal, reply(sent, 1, 1));
    assert_eq!(lease.deadline(), deadline(sent, SECOND * 6));
}

#[test]
fn extend_fault_is_not_loss() {
    for kind in [FaultKind::Unknown, FaultKind::NotSent, FaultKind::Refusing, FaultKind::Denied] {
        let mut lease = lease(SECOND * 6, None);
        let renewal = lease.renew(START, false).unwrap();
        let response = Response::fault(START, START, Some(ConnectionId(1)), Fault::new(kind, "?"));
        let outcome = lease.on_response(START, &renewal, response);
        assert!(matches!(outcome, ExtensionResult::RetryAt(_)), "{kind:?}");
        assert!(lease.is_valid(START));
    }
}

#[test]
fn missing_or_foreign_key_is_a_loss() {
    let mut one = lease(SECOND * 6, None);
    let renewal = one.renew(START, false).unwrap();
    assert_eq!(one.on_response(START, &renewal, reply(START, 1, 0)), ExtensionResult::Lost);
    assert_eq!(one.phase(), &Phase::Lost(LossReason::TakenAway));
    let mut other = lease(SECOND * 6, None);
    let renewal = other.renew(START, false).unwrap();
    let list = Response::fault(
        START,
        START,
        Some(ConnectionId(1)),
        Fault::new(FaultKind::WrongType, "a list"),
    );
    assert_eq!(other.on_response(START, &renewal, list), ExtensionResult::Lost);
}

#[test]
fn late_renewal_does_not_revive_a_lease() {
    let mut lease = lease(SECOND, None);
    let renewal = lease.renew(START, false).unwrap();
    let late = START + SECOND;
    assert_eq!(lease.on_response(late, &renewal, reply(late, 1, 1)), ExtensionResult::Lost);
    assert!(!lease.is_valid(late));
}

#[test]
fn is_valid_reads_the_clock_and_waits_for_no_timer() {
    let lease = lease(SECOND, None);
    let end = START + SECOND;
    assert!(lease.phase() == &Phase::Held && !lease.is_valid(end));
    assert_eq!(lease.remaining(end), Duration::ZERO);
}

#[test]
fn released_lease_is_not_reported_lost() {
    let mut lease = lease(SECOND, None);
    lease.end();
    assert!(!lease.expire(START + SECOND * 2) && lease.renew(START, false).is_none());
    assert_eq!(lease.phase(), &Phase::Ended);
}

#[test]
fn renewal_never_reaches_past_max_hold() {
    let hold_until = START + SECOND * 2;
    let mut lease = lease(SECOND * 6, Some(hold_until));
    assert_eq!(lease.deadline(), hold_until);
    let last = lease.renew(START + SECOND, false).unwrap();
    let command = last.command(&"token".into());
    let until_then = SECOND..SECOND * 102 / 100;
    assert!(
        matches!(command, Command::Extend { expiry, .. } if until_then.contains(&expiry)),
        "{command:?}"
    );
    lease.on_response(START + SECOND, &last, reply(START + SECOND, 1, 1));
    assert!(lease.deadline() <= hold_until);
    assert!(lease.renew(hold_until, false).is_none());
    assert!(lease.expire(hold_until));
    assert_eq!(lease.phase(), &Phase::Lost(LossReason::MaxHold));
}

/// No timer is told of a deadline that moves forward: the loss was told up to 1 % of the lease
/// late.
#[test]
fn last_renewal_does_not_move_the_deadline_forward() {
    let hold_until = START + SECOND * 2;
    let mut lease = lease(SECOND * 6, Some(hold_until));
    let last = lease.renew(START + SECOND, false).unwrap();
    assert_eq!(lease.deadline(), hold_until);
    lease.on_response(START + SECOND, &last, reply(START + SECOND, 1, 1));
    assert_eq!(lease.deadline(), hold_until);
}

/// Other clients count on `expiry` as the longest lease, for example in a pause. In some of these
/// cases, a renewal falls so that the rest of `max_hold` fits only without its drift margin.
#[test]
fn no_lease_is_longer_than_expiry_wherever_max_hold_ends() {
    let expiry = SECOND * 6;
    for millis in 5_000..12_000 {
        for replaces in [false, true] {
            let hold_until = START + Duration::from_millis(millis);
            let mut lease = lease(expiry, Some(hold_until));
            let mut now = lease.renewal_due(START);
            while let Some(renewal) = lease.renew(now, replaces) {
                assert!(renewal.length <= expiry, "{:?} with {millis} ms", renewal.length);
                let result = lease.on_response(now, &renewal, reply(now, 1, 1));
                let ExtensionResult::Extended(next) = result else { panic!("{result:?}") };
                assert!(lease.length_to_restore(now) <= expiry + Duration::from_micros(1));
                now = next;
            }
            assert_eq!((lease.deadline(), now), (hold_until, hold_until));
            assert_eq!(lease.loss(hold_until), Some(LossReason::MaxHold));
        }
    }
}

#[test]
fn last_renewal_before_max_hold_does_not_outlast_the_latest_end() {
    let latest_end = START + SECOND * 7;
    for millis in 6_900..7_100 {
        let mut lease = lease(SECOND * 6, Some(START + Duration::from_millis(millis)));
        lease.renew_until(latest_end);
        let now = lease.renewal_due(START);
        let renewal = lease.renew(now, false).unwrap();
        assert!(now + renewal.length <= latest_end, "{:?} with {millis} ms", renewal.length);
    }
}

#[test]
fn renewal_under_way_does_not_undo_an_extension() {
    let mut lease = lease(SECOND * 7, None);
    let renewal = lease.renew(START, false).unwrap();
    extended(&mut lease, START, SECOND * 60);
    let longer = lease.deadline();
    lease.on_response(START, &renewal, reply(START, 2, 1));
    assert_eq!(lease.deadline(), longer);
}

#[test]
fn shorter_extension_counts_at_once_and_caps_older_requests() {
    let mut lease = lease(SECOND * 7, None);
    let renewal = lease.renew(START, false).unwrap();
    let shorter = lease.extend(START, SECOND * 2).unwrap();
    lease.written(START, &shorter, Some(ConnectionId(1)));
    assert!(lease.remaining(START) <= SECOND * 2);
    lease.on_response(START, &renewal, reply(START, 2, 1));
    assert!(lease.remaining(START) <= SECOND * 2, "the shorter one may run after the renewal");
    lease.on_response(START, &shorter, reply(START, 1, 1));
    assert_eq!(lease.expiry(), SECOND * 2);
}

/// Two guards were valid at once: the packets of the cancelled extension arrived after the second
/// one's reply.
#[test]
fn cancelled_extension_caps_every_later_lease() {
    let mut lease = lease(SECOND * 7, None);
    let cancelled = lease.extend(START, SECOND * 2).unwrap();
    lease.written(START, &cancelled, Some(ConnectionId(1)));
    lease.abandoned(START, &cancelled);
    let later = START + SECOND;
    let second = lease.extend(later, SECOND * 9).unwrap();
    lease.written(later, &second, Some(ConnectionId(2)));
    lease.on_response(later, &second, reply(later, 2, 1));
    assert!(lease.remaining(later) <= SECOND * 2, "{:?}", lease.remaining(later));
}

#[test]
fn cancelled_extension_is_over_after_a_later_reply() {
    let mut lease = lease(SECOND * 7, None);
    let cancelled = lease.extend(START, SECOND * 2).unwrap();
    lease.written(START, &cancelled, Some(ConnectionId(1)));
    lease.abandoned(START, &cancelled);
    let later = START + SECOND;
    extended(&mut lease, later, SECOND * 9);
    assert!(lease.remaining(later) > SECOND * 8);
}

#[test]
fn extension_that_was_never_written_caps_nothing() {
    let mut lease = lease(SECOND * 7, None);
    let never = lease.extend(START, SECOND * 2).unwrap();
    lease.abandoned(START, &never);
    extended(&mut lease, START + SECOND, SECOND * 9);
    assert!(lease.remaining(START + SECOND) > SECOND * 8);
}

#[test]
fn two_extensions_under_way_cap_each_other() {
    let mut lease = lease(SECOND * 7, None);
    let (short, long) = (lease.extend(START, SECOND * 2), lease.extend(START, SECOND * 9));
    let (short, long) = (short.unwrap(), long.unwrap());
    lease.written(START, &short, Some(ConnectionId(1)));
    lease.written(START, &long, Some(ConnectionId(2)));
    lease.on_response(START, &long, reply(START, 2, 1));
    assert!(lease.remaining(START) <= SECOND * 2);
}

#[test]
fn loss_names_the_last_fault_of_the_renewals() {
    let mut lease = lease(SECOND, None);
    let renewal = lease.renew(START, false).unwrap();
    lease.on_response(START, &renewal, silence(START));
    assert!(lease.expire(START + SECOND));
    let Phase::Lost(LossReason::Expired(Some(fault))) = lease.phase() else { panic!() };
    assert_eq!(fault.message, "no reply");
}

/// The watchdog sends a renewal on both connections, and the replies come in either order.
#[test]
fn renewal_whose_copy_succeeded_leaves_no_fault() {
    for is_copy_first in [false, true] {
        let mut lease = lease(SECOND, None);
        let [renewal, copy] = [(); 2].map(|()| lease.renew(START, false).unwrap());
        let mut responses = [(renewal, silence(START)), (copy, reply(START, 2, 1))];
        responses.rotate_left(usize::from(is_copy_first));
        for (extension, response) in responses {
            lease.on_response(START, &extension, response);
        }
        assert_eq!(lease.renewal_fault(), None, "copy first: {is_copy_first}");
    }
}

/// Without scripts a renewal replaces what is left: one that arrives after an extension cuts it.
#[test]
fn replacing_renewal_under_way_caps_an_extension() {
    let mut lease = lease(SECOND * 2, None);
    let renewal = lease.renew(START, true).unwrap();
    lease.written(START, &renewal, Some(ConnectionId(2)));
    extended(&mut lease, START, SECOND * 60);
    assert!(lease.remaining(START) <= SECOND * 2);
    lease.on_response(START, &renewal, reply(START, 2, 1));
    let later = START + SECOND;
    let next = lease.renew(later, true).unwrap();
    lease.on_response(later, &next, reply(later, 2, 1));
    assert!(lease.remaining(later) > SECOND * 50, "{:?}", lease.remaining(later));
}

#[test]
fn unanswered_acquire_caps_extensions_until_a_later_reply() {
    let mut lease = lease(SECOND * 2, None);
    lease.may_be_shortened(START, SECOND * 2, Doubt::On(ConnectionId(1)));
    let at = START + SECOND / 2;
    let extension = lease.extend(at, SECOND * 60).unwrap();
    lease.written(at, &extension, Some(ConnectionId(2)));
    lease.on_response(at, &extension, reply(at, 2, 1));
    assert!(lease.remaining(at) <= SECOND * 2);
    extended(&mut lease, START + SECOND, SECOND * 60);
    assert!(lease.remaining(START + SECOND) > SECOND * 50);
}

/// The lease is cut to the end of `max_hold` when its last renewal begins.
#[test]
fn unanswered_last_renewal_ends_in_max_hold() {
    let mut lease = lease(SECOND * 6, Some(START + SECOND * 2));
    let last = lease.renew(START + SECOND, false).unwrap();
    lease.on_response(START + SECOND, &last, silence(START + SECOND));
    assert!(lease.expire(START + SECOND * 2));
    assert_eq!(lease.phase(), &Phase::Lost(LossReason::MaxHold));
}

#[test]
fn reply_read_after_a_long_stop_undoes_no_shorter_lease() {
    let mut lease = lease(SECOND * 60, None);
    let renewal = lease.renew(START, false).unwrap();
    let shortened = START + SECOND;
    extended(&mut lease, shortened, SECOND * 20);
    lease.on_response(START + SECOND * 12, &renewal, reply(START, 2, 1));
    assert_eq!(lease.deadline(), deadline(shortened, SECOND * 20));
}

const CAP: Duration = Duration::from_secs(60);
const LONG: Duration = Duration::from_secs(600);

/// A lease of ten minutes whose replies count for one minute.
fn long_lease(hold_until: Option<Instant>) -> LeaseState {
    lease(LONG, hold_until).with_reply_validity(CAP, deadline(START, CAP))
}

/// Answers each renewal when it is due, until none follows. Returns their times.
fn confirm_to_the_end(lease: &mut LeaseState, replaces: bool) -> Vec<Instant> {
    let (mut due, mut times) = (lease.renewal_due(START), Vec::new());
    while let Some(renewal) = lease.renew(due, replaces) {
        let now = due;
        assert!(now + renewal.length <= START + LONG, "the key would outlive its lease");
        match lease.on_response(now, &renewal, reply(now, 1, 1)) {
            ExtensionResult::Extended(next) => due = next,
            other => panic!("{other:?}"),
        }
        assert!(lease.deadline() <= deadline(now, CAP));
        times.push(now);
    }
    times
}

#[test]
fn long_lease_is_lost_when_no_reply_confirms_it() {
    let lease = long_lease(None).without_renewal();
    assert_eq!(lease.remaining(START), START.until(deadline(START, LONG)));
    assert_eq!(lease.valid_for(START), START.until(deadline(START, CAP)));
    assert_eq!(lease.loss(START + CAP), Some(LossReason::Unconfirmed(LeaseLimit::LongestLease)));
    assert_eq!(lease.remaining(START + CAP), Duration::ZERO);
}

#[test]
fn loss_names_the_settings_that_would_have_prevented_it() {
    for (expiry, advice) in [
        (CAP / 2, "or raise expiry"),
        (CAP, "or raise both expiry and longest_lease"),
        (LONG, "or raise longest_lease"),
    ] {
        let mut lease = lease(expiry, None).with_reply_validity(CAP, deadline(START, CAP));
        let stalled = lease.loss(START + CAP).unwrap().to_string();
        lease.blame_server();
        let unanswered = lease.loss(START + CAP).unwrap().to_string();
        assert!(stalled.ends_with(advice), "{stalled}");
        assert!(unanswered.ends_with(advice), "{unanswered}");
    }
}

#[test]
fn long_lease_without_renewal_is_confirmed_to_its_end_and_never_lengthened() {
    for replaces in [false, true] {
        let mut lease = long_lease(None).without_renewal();
        let times = confirm_to_the_end(&mut lease, replaces);
        assert!(times.windows(2).all(|it| it[0].until(it[1]) <= CAP / 3), "{times:?}");
        assert!(times.len() < 30, "{times:?}");
        assert_eq!([lease.deadline(), lease.ends_at()], [deadline(START, LONG); 2]);
    }
}

#[test]
fn long_lease_is_renewed_for_its_full_expiry() {
    let mut lease = long_lease(None);
    let due = lease.renewal_due(START);
    assert!(due <= START + CAP / 3);
    let renewal = lease.renew(due, false).unwrap();
    lease.on_response(due, &renewal, reply(due, 1, 1));
    assert_eq!((lease.deadline(), lease.ends_at()), (deadline(due, CAP), deadline(due, LONG)));
}

#[test]
fn long_lease_is_held_until_max_hold() {
    let until = START + LONG / 2;
    let mut lease = long_lease(Some(until));
    confirm_to_the_end(&mut lease, false);
    assert_eq!((lease.deadline(), lease.loss(until)), (until, Some(LossReason::MaxHold)));
}

#[test]
fn extension_is_relied_on_for_no_longer_than_a_grant() {
    let short = lease(SECOND * 7, None).with_reply_validity(CAP, deadline(START, SECOND * 7));
    let mut lease = short.without_renewal();
    assert_eq!(lease.renewal_due(START), Instant::NEVER);
    extended(&mut lease, START, LONG);
    assert_eq!((lease.deadline(), lease.ends_at()), (deadline(START, CAP), deadline(START, LONG)));
    assert!(lease.renewal_due(START) <= START + CAP / 3);
}

#[test]
fn shortening_extension_cuts_the_end_and_the_deadline_when_it_is_sent() {
    let mut lease = long_lease(None);
    lease.extend(START, CAP * 2).unwrap();
    let times = (lease.deadline(), lease.ends_at());
    assert_eq!(times, (deadline(START, CAP), deadline(START, CAP * 2)));
    lease.extend(START, SECOND).unwrap();
    assert_eq!([lease.deadline(), lease.ends_at()], [deadline(START, SECOND); 2]);
}

#[test]
fn renewals_end_at_the_latest_end_and_go_on_when_that_moves() {
    let mut lease = lease(SECOND * 6, None).without_renewal();
    lease.renew_until(START + SECOND * 9);
    let renew_at = |lease: &mut LeaseState, seconds| {
        let now = START + SECOND * seconds;
        let renewal = lease.renew(now, false).unwrap();
        assert_eq!(renewal.change, TtlChange::Lengthens, "another client may have lengthened it");
        (renewal.length, lease.on_response(now, &renewal, reply(now, 1, 1)))
    };
    assert_eq!(renew_at(&mut lease, 2).0, SECOND * 6);
    let last = renew_at(&mut lease, 4);
    assert_eq!(last, (SECOND * 5, ExtensionResult::Extended(lease.deadline())));
    extended(&mut lease, START + SECOND * 5, SECOND * 2);
    lease.renew_until(START + SECOND * 60);
    assert_eq!(renew_at(&mut lease, 6).0, SECOND * 6, "an extension keeps the lease's length");
}
