//! Which pauses count as block time.

use super::*;
use crate::{AtYoungServer, InPause, SERVER_BACKOFF};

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
fn long_wait_counts_to_its_end_but_only_against_a_limit_that_is_kept() {
    let limited = Wait::at_most(ms(15_000));
    for (wait, end_ms) in [
        (limited, 15_000),
        (Wait { young: AtYoungServer::Stays, ..limited }, 35_002),
        (Wait { pause: InPause::Free, ..limited }, 35_002),
        (Wait::default(), 25_002),
    ] {
        let mut block_time = BlockTime::new(START, wait);
        let long = failover::long_young_fault_at("URL", ms(20_000), false);
        block_time.on_pause(START, &long, NO_ALLOWANCE);
        block_time.on_pause(START + ms(12_000), &young(), NO_ALLOWANCE);
        assert_eq!(block_time.end(), START + ms(end_ms), "{wait:?}");
    }
}

#[test]
fn allowance_is_for_all_pauses_of_a_call_together() {
    let mut block_time = BlockTime::new(START, Wait::default());
    for met_ms in [0, 7000, 12_000] {
        block_time.on_pause(START + ms(met_ms), &failover::fault(PAUSE), PAUSE);
        assert_eq!(block_time.end(), START + ms(13_000));
    }
}

#[test]
fn free_pause_stops_the_clock() {
    let wait = Wait { pause: InPause::Free, ..Wait::at_most(ms(5000)) };
    let mut block_time = BlockTime::new(START, wait);
    for met_ms in [2000, 2500] {
        let pause = failover::fault(ms(10_000 - met_ms));
        block_time.on_pause(START + ms(met_ms), &pause, NO_ALLOWANCE);
        assert_eq!(block_time.end(), START + ms(13_002));
    }
}

#[test]
fn due_run_outlasts_two_further_pauses_that_end_within_its_period() {
    for (period_ms, end_ms) in [(60_000, 24_002), (15_000, 15_002), (9000, 7000)] {
        let mut block_time = BlockTime::new(START, Wait::default().within_period(ms(period_ms)));
        for met_ms in [0, 2000, 11_000, 20_000] {
            if START + ms(met_ms) < block_time.end() {
                block_time.on_pause(START + ms(met_ms), &failover::fault(PAUSE), ms(2000));
            }
        }
        assert_eq!(block_time.end(), START + ms(end_ms), "{period_ms}");
    }
}

#[test]
fn try_awaits_only_a_server_that_has_not_answered() {
    let wait = Wait { for_server: ms(1000), ..Wait::at_most(Duration::ZERO) };
    let mut block_time = BlockTime::new(START, wait);
    let down = Fault::not_sent("refused");
    for answer in [Fault::unknown("no reply"), Fault::of_server("OOM full"), young()] {
        assert_eq!(block_time.awaits_server(START, &answer), None, "{answer}");
    }
    let now = START + ms(500);
    assert_eq!(block_time.awaits_server(now, &down), Some(now + SERVER_BACKOFF));
    assert_eq!(block_time.awaits_server(START + ms(950), &down), None);
}
