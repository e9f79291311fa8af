use super::*;

const NOW: Instant = Instant(1_000_000_000);

fn last() -> LastRun {
    let (token, label) = ("token".into(), "host".into());
    LastRun { due_ms: 1000, started_ms: 1001, ended: Some((1002, 0)), tries: 1, token, label }
}

fn reply_with(once: &mut Once, turn: Turn, last: Option<LastRun>) -> OnceStep {
    let reply = BeginReply { turn, now_ms: 1500, last, is_running: false, retry_at_ms: None };
    let due_at = |now_ms| Ok::<_, ()>(DuePeriod { since_ms: now_ms - 500, next_ms: now_ms + 500 });
    once.on_reply(NOW, reply, due_at).unwrap();
    once.step(NOW)
}

fn reply(once: &mut Once, turn: Turn) -> OnceStep {
    reply_with(once, turn, Some(last()))
}

fn sends(step: &OnceStep, owner: &str) -> bool {
    matches!(step, OnceStep::Send(Command::OnceBegin { token, .. }) if &**token == owner)
}

fn is_done(step: &OnceStep) -> bool {
    matches!(step, OnceStep::Done { last: run, is_running: false, .. } if *run == last())
}

fn down() -> Fault {
    Fault::not_sent("refused")
}

fn once() -> Once {
    once_with(Wait::default())
}

fn once_with(wait: Wait) -> Once {
    let mut once = Once::new("us".into(), 1, wait, NOW);
    assert!(sends(&reply(&mut once, Turn::Other), ""));
    once
}

fn holding() -> Once {
    let mut once = once();
    assert!(matches!(reply(&mut once, Turn::Wait), OnceStep::Acquire { .. }));
    once.acquired("token".into());
    once
}

#[test]
fn first_check_outlasts_a_load_until_its_time_is_over() {
    let end = NOW + Duration::from_secs(5);
    let loading = Fault::of_server("LOADING the data");
    let mut repeating = once().awaits_load(false);
    assert!(!repeating.on_fault(NOW, &loading, false), "a repeating job retries by itself");
    let mut once = once();
    assert!(!once.on_fault(NOW, &down(), false), "the server has never answered");
    assert!(once.on_fault(NOW, &loading, false) && once.on_fault(NOW, &down(), false));
    assert!(matches!(once.step(NOW), OnceStep::Wait(_)));
    assert!(sends(&once.step(NOW + SERVER_BACKOFF), ""));
    assert!(!once.on_fault(NOW, &Fault::of_server("NOPERM no access"), false));
    assert!(!once.on_fault(end, &loading, false));
    assert!(is_done(&reply(&mut once, Turn::Done)) && once.server_fault().is_none());
}

#[test]
fn wait_for_the_server_outlasts_an_outage_before_and_after_the_lock() {
    let for_server = Duration::from_secs(60);
    let mut once = once_with(Wait { for_server, ..Wait::at_most(Duration::ZERO) });
    assert!(once.on_fault(NOW, &down(), false));
    assert!(!once.on_fault(NOW, &Fault::of_server("OOM the server is full"), false));
    assert!(!once.on_fault(NOW + for_server, &down(), false));
    once.acquired("token".into());
    assert!(once.on_fault(NOW, &down(), false));
    assert!(matches!(once.step(NOW), OnceStep::Release { retries: true }));
}

#[test]
fn run_begins_under_the_lock() {
    let mut once = holding();
    assert!(sends(&reply(&mut once, Turn::Other), "token"));
    let step = reply(&mut once, Turn::Run);
    let due = DuePeriod { since_ms: 1000, next_ms: 2000 };
    assert!(matches!(step, OnceStep::Run(run) if run.due == due));
}

#[test]
fn run_of_another_host_ends_the_call_at_any_time() {
    assert!(is_done(&reply(&mut once(), Turn::Done)));
    let mut waits = once();
    reply(&mut waits, Turn::Wait);
    assert!(is_done(&reply(&mut waits, Turn::Done)));
    let mut holds = holding();
    assert!(matches!(reply(&mut holds, Turn::Done), OnceStep::Release { retries: false }));
    holds.released(NOW);
    assert!(is_done(&holds.step(NOW)));
}

#[test]
fn busy_lock_is_an_error_only_if_the_run_is_still_to_do() {
    let after_timeout = |turn| {
        let mut once = once();
        once.busy();
        reply(&mut once, turn)
    };
    assert!(matches!(after_timeout(Turn::Wait), OnceStep::Busy));
    assert!(is_done(&after_timeout(Turn::Done)));
}

#[test]
fn late_run_is_missed_unless_it_is_a_retry() {
    let step = |max_late, last| {
        reply_with(&mut once().max_late(Some(Duration::from_millis(max_late))), Turn::Wait, last)
    };
    assert!(matches!(step(500, None), OnceStep::Acquire { .. }));
    assert!(matches!(step(499, Some(last())), OnceStep::Acquire { .. }));
    for earlier in [None, Some(LastRun { due_ms: 0, ..last() })] {
        let OnceStep::Done { last, .. } = step(499, earlier) else { panic!("not missed") };
        assert_eq!((last.due_ms, last.tries), (1000, 0));
    }
}

#[test]
fn lock_lost_before_the_start_is_acquired_again() {
    let mut once = holding();
    assert!(matches!(reply(&mut once, Turn::Wait), OnceStep::Release { retries: true }));
    once.released(NOW);
    assert!(matches!(once.step(NOW), OnceStep::Acquire { .. }));
}

#[test]
fn checks_back_off_while_waiting_and_ignore_faults() {
    let mut once = once();
    reply(&mut once, Turn::Wait);
    for pause in [20, 40, 80, 160, 320, 640, 1000, 1000] {
        let OnceStep::Acquire { check_at } = once.step(NOW) else { panic!("not waiting") };
        assert_eq!(NOW.until(check_at).as_millis(), pause);
        assert!(sends(&once.step(check_at), "") && once.on_fault(NOW, &down(), false));
    }
}

#[test]
fn only_the_start_is_retried_after_a_fault() {
    assert!(!once().on_fault(NOW, &down(), true) && !holding().on_fault(NOW, &down(), false));
    let mut once = holding();
    assert!(once.on_fault(NOW, &down(), true) && matches!(once.step(NOW), OnceStep::Wait(_)));
    assert!(sends(&once.step(NOW + ONCE_BACKOFF), "token"));
}

#[test]
fn call_in_the_last_hundredth_of_a_period_waits_and_counts_for_the_next() {
    const DAY_MS: u64 = 86_400_000;
    for (period_ms, rest_ms, is_early) in [
        (DAY_MS, 50, true),
        (DAY_MS, 1000, true),
        (DAY_MS, 1001, false),
        (2000, 20, true),
        (2000, 21, false),
    ] {
        let mut once = Once::new("us".into(), 1, Wait::default(), NOW);
        let now_ms = DAY_MS - rest_ms;
        let reply = BeginReply {
            turn: Turn::Other,
            now_ms,
            last: None,
            is_running: false,
            retry_at_ms: None,
        };
        let due_at = |ms| Ok::<_, ()>(DuePeriod::every(Duration::from_millis(period_ms), ms));
        once.on_reply(NOW, reply, due_at).unwrap();
        let next = NOW + Duration::from_millis(rest_ms);
        assert_eq!(matches!(once.step(NOW), OnceStep::Wait(until) if until == next), is_early);
        let OnceStep::Send(Command::OnceBegin { due, .. }) = once.step(next) else { panic!() };
        assert_eq!(due.since_ms == DAY_MS, is_early, "{period_ms} {rest_ms}");
    }
}

#[test]
fn guessed_period_counts_only_if_the_servers_clock_agrees_and_the_call_is_not_early() {
    let due_at = |ms| Ok::<_, ()>(DuePeriod::every(Duration::from_secs(1), ms));
    let after_done = |own_ms, now_ms| {
        let time = Duration::from_millis(own_ms);
        let mut once = Once::new("us".into(), 1, Wait::default(), NOW).guessing(time, due_at);
        let last = Some(last());
        let turn = Turn::Done;
        let reply = BeginReply { turn, now_ms, last, is_running: false, retry_at_ms: None };
        once.on_reply(NOW, reply, due_at).unwrap();
        once.step(NOW)
    };
    assert!(is_done(&after_done(1200, 1500)));
    assert!(sends(&after_done(2200, 1500), ""));
    assert!(matches!(after_done(1200, 1995), OnceStep::Wait(_)));
}
