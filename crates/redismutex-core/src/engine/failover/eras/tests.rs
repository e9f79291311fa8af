use super::*;

fn report(left: Duration) -> EraReport {
    let [history, since] = ["a1", "1"].map(str::to_owned);
    EraReport {
        history,
        left,
        whole_left: None,
        longest: DEFAULT_LONGEST_LEASE,
        since,
        state: failover::EraState::Begun,
        lineage: failover::Lineage::default(),
    }
}

/// The background lane may just have sent a restore that would undo the release.
#[test]
fn pause_is_over_only_once_no_connection_says_otherwise() {
    let eras = EraTracker::new(Deployment::default(), ServerKind::Replicated, Arc::default());
    let (now, second) = (Instant(5_000_000_000), Duration::from_secs(1));
    let learn = |lane, id, left| {
        eras.learn(lane, ConnectionId(id), (0, true), now, now, Some(report(left)));
    };
    let is_pause_over = |id, now| eras.is_pause_over(Lane::Callers, ConnectionId(id), 0, now);
    assert!(!is_pause_over(1, now), "nobody has asked");
    learn(Lane::Callers, 1, Duration::ZERO);
    assert!(is_pause_over(1, now));
    assert!(!is_pause_over(2, now), "another connection");
    learn(Lane::Background, 3, second);
    assert!(!is_pause_over(1, now), "the background knows better");
    assert!(is_pause_over(1, now + second));
}
