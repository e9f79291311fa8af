use super::*;
use crate::engine::failover_state::protection::ServerKind;
use crate::engine::server_facts::Uptime;
use crate::{AfterRestart, Deployment};

const START: Instant = Instant(1_000_000_000);
const SECOND: Duration = Duration::from_secs(1);
const NEW: YoungRequest<'_> = YoungRequest {
    lease: Duration::ZERO,
    mutex_expiry: None,
    pause: Duration::ZERO,
    era: None,
    needs_gate: false,
    has_fallen_back: false,
    can_read_era: true,
    has_looked: false,
};

fn plain() -> Deployment {
    Deployment { expiry: Some(SECOND * 7), ..Deployment::default() }
}

fn always_pause() -> Deployment {
    let after_restart = Some(AfterRestart::AlwaysPause);
    Deployment { longest_lease: Some(SECOND * 15), after_restart, ..plain() }
}

fn aged(seconds: u32) -> ServerFacts {
    ServerFacts { uptime: Uptime::Known(SECOND * seconds), read: START, ..ServerFacts::default() }
}

fn watch(settings: Deployment, facts: ServerFacts) -> YoungWatch {
    let watch = YoungWatch::new(Protection::of(ServerKind::Standalone, settings));
    watch.on_new_process(&facts, RestartEvidence::None);
    watch
}

#[test]
fn server_is_young_for_a_second_more_than_the_horizon() {
    let empty = ServerFacts { dataset: Dataset::StartedEmpty, ..aged(0) };
    let local = ServerFacts { is_local: true, ..empty };
    let as_local = Deployment { after_restart: Some(AfterRestart::Local), ..plain() };
    let expiry = |length| Deployment { expiry: Some(length), ..plain() };
    for (settings, facts, seconds) in [
        (plain(), empty, 8),
        (plain(), aged(5), 3),
        (plain(), aged(8), 0),
        (expiry(SECOND / 10), empty, 3),
        (expiry(SECOND * 600), empty, 61),
        (Deployment { longest_lease: Some(SECOND * 15), ..plain() }, empty, 16),
        (plain(), local, 3),
        (plain(), ServerFacts { dataset: Dataset::MayHaveData, ..local }, 8),
        (as_local, empty, 3),
        (as_local, aged(0), 3),
        (always_pause(), local, 16),
        (always_pause(), aged(16), 0),
        (plain(), ServerFacts { uptime: Uptime::Unknown, ..empty }, 0),
        (plain(), ServerFacts { uptime: Uptime::Negative(-99), ..empty }, 8),
    ] {
        let left = watch(settings, facts).left(START).unwrap_or_default();
        assert_eq!(left, SECOND * seconds, "{settings:?} {facts:?}");
    }
}

#[test]
fn client_that_knew_another_process_gets_no_brief_wait() {
    let local = ServerFacts { dataset: Dataset::StartedEmpty, is_local: true, ..aged(0) };
    let watch = watch(plain(), local);
    watch.on_new_process(&local, RestartEvidence::OtherProcess);
    assert_eq!(watch.left(START), Some(SECOND * 8));
}

#[test]
fn outage_leaves_the_brief_wait_only_to_the_setting_and_the_private_server() {
    let local = ServerFacts { dataset: Dataset::StartedEmpty, is_local: true, ..aged(0) };
    let as_local = Deployment { after_restart: Some(AfterRestart::Local), ..plain() };
    let private = ServerFacts { is_private: true, ..local };
    for (settings, facts, seconds) in
        [(plain(), local, 8), (as_local, local, 3), (plain(), private, 3)]
    {
        let watch = watch(settings, facts);
        watch.on_new_process(&facts, RestartEvidence::Outage);
        assert_eq!(watch.left(START), Some(SECOND * seconds), "{settings:?} {facts:?}");
    }
}

#[test]
fn hint_names_the_variable_only_where_that_shortens_the_wait() {
    let empty = ServerFacts { dataset: Dataset::StartedEmpty, ..aged(0) };
    let as_local = Deployment { after_restart: Some(AfterRestart::Local), ..plain() };
    for (settings, facts, hint) in [
        (plain(), empty, "REDISMUTEX_AFTER_RESTART=local"),
        (plain(), ServerFacts { is_local: true, ..empty }, "grant_at_once"),
        (plain(), aged(0), "REDISMUTEX_AFTER_RESTART=local"),
        (as_local, empty, "grant_at_once"),
    ] {
        let fault = watch(settings, facts).fault_at("URL", SECOND);
        assert!(fault.hint().unwrap().contains(hint), "{fault}");
    }
}

#[test]
fn wait_is_long_beyond_eight_seconds_at_a_server_with_data() {
    let empty = ServerFacts { dataset: Dataset::StartedEmpty, ..aged(0) };
    let set_back = ServerFacts { uptime: Uptime::Negative(-99), ..aged(0) };
    for (facts, seconds, is_long) in
        [(aged(0), 8, false), (aged(0), 9, true), (empty, 61, false), (set_back, 61, false)]
    {
        let fault = watch(plain(), facts).fault_at("URL", SECOND * seconds);
        assert!(fault.is_young_wait());
        assert_eq!(fault.is_long_young_wait(), is_long, "{facts:?} {seconds}");
    }
}

#[test]
fn each_request_waits_for_its_own_lease() {
    let watch = watch(plain(), aged(10));
    assert_eq!(watch.step(NEW, START), None);
    let long = YoungRequest { lease: SECOND * 30, has_fallen_back: true, ..NEW };
    assert_eq!(watch.step(long, START), Some(YoungStep::Withhold(SECOND * 21)));
    assert_eq!(watch.step(NEW, START + SECOND * 51), None);
    assert!(!watch.is_watching());
}

#[test]
fn client_looks_twice_a_second_and_once_when_the_server_is_old() {
    let watch = watch(always_pause(), aged(6));
    assert_eq!(watch.step(NEW, START), Some(YoungStep::Look));
    watch.on_look(START, None);
    assert_eq!(watch.step(NEW, START), Some(YoungStep::Withhold(SECOND * 10)));
    assert_eq!(watch.step(NEW, START + LOOK_INTERVAL), Some(YoungStep::Look));
    let slow = YoungRequest { has_looked: true, ..NEW };
    assert_eq!(watch.step(slow, START + SECOND), Some(YoungStep::Withhold(SECOND * 9)));

    let late = START + SECOND * 100;
    assert_eq!(watch.step(slow, late), Some(YoungStep::Look));
    watch.on_look(late, None);
    assert_eq!(watch.step(NEW, late), None);
    assert!(!watch.is_watching());
}

#[test]
fn only_an_uptime_that_stands_still_ends_the_wait() {
    let later = START + SHORTEST_YOUTH;
    for (uptime_s, ends) in [(Some(1), true), (Some(4), false), (Some(0), false), (None, false)] {
        let watch = watch(plain(), aged(1));
        assert_eq!(watch.step(NEW, later), Some(YoungStep::CheckUptime));
        assert_eq!(watch.on_uptime(uptime_s), ends);
        assert!(!watch.on_uptime(Some(1)), "only the first reply counts");
        assert_eq!(watch.step(NEW, later), (!ends).then_some(YoungStep::Look));
    }
}
