use super::*;

pub(super) const START: Instant = Instant(0);

pub(super) fn host(port: u16) -> HostPort {
    HostPort { host: "a".into(), port }
}

fn peer(port: u16) -> SentinelPeer {
    SentinelPeer { host: host(port), id: Some(port.to_string()) }
}

/// The answer of one of the Sentinels 1, 2 and 3.
pub(super) fn answer(from: u16, epoch: u64, primary: u16) -> SentinelReport {
    let peers = (1..=3).filter(|port| *port != from).map(peer).collect();
    let primary = Primary { epoch, host: host(primary), run_ids: Vec::new() };
    SentinelReport {
        asked: START,
        round_trip: Duration::ZERO,
        from: peer(from),
        primary,
        health: PrimaryHealth::Healthy,
        peers,
        reading: None,
    }
}

/// The port of the primary; `None` if the Sentinels disagree.
fn decide(view: &mut ServiceView, answers: &[SentinelReport], now: Instant) -> Option<u16> {
    view.decide(answers.to_vec(), now).expect("a trusted answer").ok().map(|it| it.host.port)
}

/// A view in which the primary is 10, in epoch 1.
pub(super) fn view_of(seeds: &[u16]) -> ServiceView {
    let mut view = ServiceView::new(seeds.iter().copied().map(host).collect());
    assert_eq!(decide(&mut view, &[answer(1, 1, 10)], START), Some(10));
    view
}

#[test]
fn newest_answer_counts_more_than_many_old_ones() {
    let answers = [answer(1, 1, 10), answer(2, 2, 20), answer(3, 1, 10)];
    assert_eq!(decide(&mut view_of(&[1]), &answers, START), Some(20));
    assert!(view_of(&[1]).decide(Vec::new(), START).is_none());
}

#[test]
fn disagreement_is_no_outage() {
    let decided = view_of(&[1, 2]).decide(vec![answer(1, 1, 10), answer(2, 1, 20)], START);
    assert!(!decided.unwrap().unwrap_err().may_be_outage());
}

#[test]
fn seeds_decide_within_an_epoch_and_must_agree() {
    let answers = [answer(1, 1, 10), answer(2, 1, 20), answer(3, 1, 20)];
    assert_eq!(decide(&mut view_of(&[1]), &answers, START), Some(10));
    let mut view = view_of(&[1, 2, 3]);
    assert_eq!(decide(&mut view, &answers, START), None);
    assert!(view.take_must_reconnect());
    assert_eq!(decide(&mut view, &answers[1..2], START), None, "the first may be silent");
    assert!(!view.take_must_reconnect());
    assert_eq!(decide(&mut view, &answers[1..2], START + OLD_EPOCH_IGNORED_FOR), Some(20));
}

#[test]
fn sentinel_that_knows_less_does_not_bring_back_the_old() {
    let (mut view, later) = (view_of(&[1]), START + OLD_EPOCH_IGNORED_FOR);
    let old = [answer(1, 1, 10), answer(2, 1, 10)];
    view.notice(answer(2, 2, 20), START);
    assert_eq!(decide(&mut view, &old, START), Some(20));
    assert_eq!(decide(&mut view, &old[..1], later), Some(20), "it was cut off");
    assert_eq!(decide(&mut view, &old, later), Some(10), "all were set up anew");
}

#[test]
fn reinstalled_sentinels_count_once_although_they_announce_other_addresses() {
    let mapped = |from: u16, epoch, primary| {
        let mut report = answer(from, epoch, primary);
        report.from.host = host(100 + from);
        report
    };
    let mut view = ServiceView::new([101, 102, 103].map(host).into());
    assert_eq!(decide(&mut view, &[1, 2, 3].map(|it| mapped(it, 1, 10)), START), Some(10));
    let later = START + OLD_EPOCH_IGNORED_FOR;
    let anew = [1, 2, 3].map(|it| mapped(it, 0, 20));
    assert_eq!(decide(&mut view, &anew, START), Some(10));
    assert_eq!(decide(&mut view, &anew[..1], later), Some(10), "it may be cut off");
    assert_eq!(decide(&mut view, &anew, later), Some(20));
}

#[test]
fn seed_that_lost_its_configuration_gets_time_to_catch_up() {
    let answers = [SentinelReport { peers: Vec::new(), ..answer(1, 0, 5) }, answer(2, 1, 10)];
    assert_eq!(decide(&mut view_of(&[1]), &answers, START + OLD_EPOCH_IGNORED_FOR), Some(10));
}

#[test]
fn sentinel_that_the_seeds_no_longer_list_is_forgotten() {
    let mut view = view_of(&[1]);
    let answers =
        [SentinelReport { peers: vec![peer(2), peer(4)], ..answer(1, 1, 10) }, answer(3, 9, 90)];
    assert_eq!(decide(&mut view, &answers, START), Some(10));
    assert_eq!(view.hosts(), [1, 2, 4].map(host));
}

#[test]
fn list_of_sentinels_follows_later_answers() {
    let mut view = view_of(&[1]);
    let mut hosts_after = |seconds, from, listed: &[u16]| {
        let asked = START + Duration::from_secs(seconds);
        let peers = listed.iter().copied().map(peer).collect();
        view.notice(SentinelReport { asked, peers, ..answer(from, 1, 10) }, asked);
        view.hosts().iter().map(|it| it.port).collect::<Vec<_>>()
    };
    assert_eq!(hosts_after(1, 1, &[2, 4]), [1, 2, 4]);
    assert_eq!(hosts_after(2, 2, &[1, 9]), [1, 2, 4], "a seed's list comes first");
    assert_eq!(hosts_after(3, 9, &[1, 8]), [1, 2, 4], "it is not trusted");
    assert_eq!(hosts_after(40, 4, &[2, 5]), [1, 2, 5, 4], "the seed is silent");
    assert_eq!(hosts_after(80, 1, &[]), [1, 2, 5, 4], "the seed has lost its configuration");
}

#[test]
fn learned_sentinel_needs_its_id_and_a_known_peer() {
    let view = view_of(&[1]);
    assert!(view.trusts(&answer(2, 9, 90)));
    assert!(!view.trusts(&SentinelReport {
        from: SentinelPeer { host: host(2), ..peer(7) },
        ..answer(2, 9, 90)
    }));
    assert!(!view.trusts(&SentinelReport { peers: vec![peer(7)], ..answer(2, 9, 90) }));
}

#[test]
fn one_failover_is_told_once() {
    let mut view = view_of(&[1]);
    let told = [(1, 10), (2, 20), (2, 20), (1, 10), (2, 20)].map(|(epoch, primary)| {
        view.notice(answer(2, epoch, primary), START);
        view.take_must_reconnect()
    });
    assert_eq!(told, [false, true, false, false, false]);
}

/// Sentinel 1 has the epoch of the failover to 20, and still names 10.
fn with_stale_sentinel() -> [SentinelReport; 3] {
    let mut stale = SentinelReport { health: PrimaryHealth::DownOrDemoted, ..answer(1, 2, 10) };
    stale.primary.run_ids.push("former".into());
    [stale, answer(2, 2, 20), answer(3, 2, 20)]
}

#[test]
fn stale_sentinel_is_ignored_while_the_majority_answers() {
    for seeds in [&[1][..], &[1, 2, 3]] {
        let (mut view, answers) = (view_of(seeds), with_stale_sentinel());
        assert_eq!(view.decide(answers.to_vec(), START).unwrap().unwrap(), answers[1].primary);
        assert!(view.take_must_reconnect());
        view.notice(answers[0].clone(), START);
        assert!(!view.take_must_reconnect());
        view.notice(answers[0].clone(), START + LIST_COUNTS_FOR);
        assert!(view.is_disputed());
    }
}

#[test]
fn dissenter_keeps_its_veto_unless_all_conditions_hold() {
    let vetoes = |change: fn(&mut [SentinelReport; 3])| {
        let mut answers = with_stale_sentinel();
        change(&mut answers);
        decide(&mut ServiceView::new([1, 2, 3].map(host).into()), &answers, START).is_none()
    };
    assert!(!vetoes(|_| ()));
    assert!(vetoes(|all| all.iter_mut().for_each(|it| it.primary.epoch = 0)));
    assert!(vetoes(|all| all[0].health = PrimaryHealth::Healthy));
    assert!(vetoes(|all| all[0].health = PrimaryHealth::Unknown));
    assert!(vetoes(|all| all[0].from.id = None));
    assert!(vetoes(|all| all[0].peers.push(peer(4))), "two of four");
    assert!(vetoes(|all| all[2].primary.epoch = 1));
    assert!(vetoes(|all| all[2].health = PrimaryHealth::Unknown));
    assert!(vetoes(|all| all[2].from.id = None));
    assert!(vetoes(|all| all[2].from.id = peer(2).id), "an alias");
    assert!(vetoes(|all| all[2].peers = vec![peer(2)]), "it does not list the dissenter");
}
