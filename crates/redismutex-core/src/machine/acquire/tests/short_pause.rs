//! How a short pause delays a call.

use super::*;
use crate::protocol::failover::short_pause::SHORT_PAUSE;

/// Answers the request at `now` with a short pause that has just begun.
fn meet_pause(acquisition: &mut Acquisition, now: Instant) {
    assert!(matches!(acquisition.step(now), Step::Ask(..)));
    let values = [1_000_000, 3000, 0, 0, 3000];
    acquisition.set_paused_for(SHORT_PAUSE);
    answer(acquisition, now, now, Ok(Value::List(values.map(Value::Int).into())));
    acquisition.outwait_pause(now, SHORT_PAUSE);
}

fn wakes_at(acquisition: &mut Acquisition, now: Instant) -> Instant {
    match acquisition.step(now) {
        Step::Wait(until) => until,
        other => panic!("{other:?}"),
    }
}

#[test]
fn try_sleeps_through_the_pause_and_asks_once_more_without_queueing() {
    let mut acquisition = with_block_time(Duration::ZERO);
    meet_pause(&mut acquisition, START);
    let end = wakes_at(&mut acquisition, START);
    assert_eq!(end, START + SHORT_PAUSE + AFTER_EXPIRY);
    assert_eq!(asks(acquisition.step(end)), None);
    answer(&mut acquisition, end, end, busy());
    assert!(matches!(acquisition.step(end), Step::Failed(Failure::Busy)));
}

#[test]
fn third_pause_fails_a_try() {
    let (mut acquisition, mut now) = (with_block_time(Duration::ZERO), START);
    for _ in 0..2 {
        meet_pause(&mut acquisition, now);
        now = wakes_at(&mut acquisition, now);
    }
    meet_pause(&mut acquisition, now);
    assert!(matches!(acquisition.step(now), Step::Failed(Failure::Unavailable(_))));
}

#[test]
fn wait_gets_the_rest_of_its_block_time_after_the_pause() {
    for (block_ms, timeout_ms) in [(400, 3402), (2000, 5000), (10_000, 13_000)] {
        let mut acquisition = with_block_time(ms(block_ms));
        meet_pause(&mut acquisition, START);
        assert_eq!(acquisition.block_time.end(), START + ms(timeout_ms), "{block_ms}");
    }
}

#[test]
fn wait_that_an_outage_has_used_up_gets_a_second_after_the_pause() {
    let mut acquisition = with_block_time(ms(4000));
    meet_pause(&mut acquisition, START + ms(3900));
    assert_eq!(acquisition.block_time.end(), START + ms(7902));
}
