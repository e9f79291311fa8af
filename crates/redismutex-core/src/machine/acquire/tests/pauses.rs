//! Which pauses count as block time.

use super::*;

const PAUSE: Duration = Duration::from_secs(8);
const NO_ALLOWANCE: Duration = Duration::ZERO;

/// Answers the request at `now` with a pause that lasts for `PAUSE`, as a script reports it.
fn meet(acquisition: &mut Acquisition, now: Instant, pause: &Fault, allowance: Duration) {
    assert!(matches!(acquisition.step(now), Step::Ask(..)));
    let values = [1_000_000, 8000, 0, 0, 8000];
    acquisition.on_pause(now, pause, allowance);
    answer(acquisition, now, now, Ok(Value::List(values.map(Value::Int).into())));
}

fn young() -> Fault {
    failover::young_fault_at("URL", PAUSE, false)
}

#[test]
fn try_waits_for_a_young_server_and_never_queues() {
    let mut acquisition = with_block_time(Duration::ZERO);
    meet(&mut acquisition, START, &young(), NO_ALLOWANCE);
    assert!(matches!(acquisition.step(START), Step::Wait(_)));
    let next = START + PAUSE_CHECK_INTERVAL;
    assert_eq!(asks(acquisition.step(next)), None);
    answer(&mut acquisition, next, next, busy());
    assert!(matches!(acquisition.step(next), Step::Failed(Failure::Busy)));
}

#[test]
fn third_start_fails_a_try() {
    let mut acquisition = with_block_time(Duration::ZERO);
    for start in 0..2 {
        meet(&mut acquisition, START + PAUSE * start, &young(), NO_ALLOWANCE);
        assert!(acquisition.end.is_none());
    }
    let now = START + PAUSE * 2;
    meet(&mut acquisition, now, &young(), NO_ALLOWANCE);
    assert!(matches!(acquisition.step(now), Step::Failed(Failure::Unavailable(_))));
}

#[test]
fn recorded_pause_takes_over_from_the_wait_and_fails_a_try() {
    let mut acquisition = with_block_time(Duration::ZERO);
    meet(&mut acquisition, START, &young(), NO_ALLOWANCE);
    let next = START + PAUSE_CHECK_INTERVAL;
    meet(&mut acquisition, next, &failover::fault(PAUSE), NO_ALLOWANCE);
    assert!(matches!(acquisition.step(next), Step::Failed(Failure::Unavailable(_))));
}

#[test]
fn block_time_begins_after_the_part_of_a_pause_that_does_not_count() {
    let recorded = failover::fault(PAUSE);
    for (pause, allowance_ms, timeout_ms) in [
        (&young(), 0, 10_002),
        (&recorded, 0, 2000),
        (&recorded, 3000, 5000),
        (&recorded, 9000, 10_002),
    ] {
        let mut acquisition = with_block_time(ms(2000));
        meet(&mut acquisition, START, pause, ms(allowance_ms));
        assert_eq!(acquisition.block_time.end(), START + ms(timeout_ms), "{pause} {allowance_ms}");
    }
}

#[test]
fn allowance_is_for_all_pauses_of_a_call_together() {
    let mut block_time = BlockTime::new(START, ms(5000));
    for met_ms in [0, 7000, 12_000] {
        block_time.on_pause(START + ms(met_ms), &failover::fault(PAUSE), PAUSE);
        assert_eq!(block_time.end(), START + ms(13_000));
    }
}
