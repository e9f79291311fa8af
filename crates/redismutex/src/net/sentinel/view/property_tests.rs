//! The order in which the Sentinels answer does not change which server is the primary.

use super::tests::{START, answer, host, view_of};
use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;

const SENTINELS: [u16; 3] = [1, 2, 3];

/// Any answer of the Sentinel `from`. The ports 10 and 11 are two addresses of one server, and so
/// are 20 and 21. A Sentinel may not know the run id, and may have forgotten its peers.
fn report(from: u16) -> impl Strategy<Value = SentinelReport> {
    use PrimaryHealth::{DownOrDemoted, Healthy, Unknown};
    let epoch = select(vec![0, 1, 1, 1, 2, 2]);
    let port = select(vec![10, 10, 11, 20, 21]);
    let health = select(vec![Healthy, Healthy, DownOrDemoted, Unknown]);
    let knows = [prop::bool::weighted(0.7), prop::bool::weighted(0.9)];
    (epoch, port, health, knows).prop_map(move |(epoch, port, health, [knows_id, knows_peers])| {
        let mut report = SentinelReport { health, ..answer(from, epoch, port) };
        report.primary.run_ids.extend(knows_id.then(|| (port / 10).to_string()));
        report.peers.retain(|_| knows_peers);
        report
    })
}

/// The answers of some Sentinels, in two orders.
fn round() -> impl Strategy<Value = [Vec<SentinelReport>; 2]> {
    let answers = SENTINELS.map(report).prop_flat_map(|all| subsequence(all.to_vec(), 1..=3));
    answers.prop_flat_map(|it| (Just(it.clone()), Just(it).prop_shuffle())).prop_map(Into::into)
}

fn seeds() -> impl Strategy<Value = Vec<u16>> {
    select(vec![vec![1], vec![1, 2], SENTINELS.to_vec()])
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(6379),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn order_of_answers_does_not_change_the_decision(
        seeds in seeds(),
        rounds in vec((round(), 0..40_u64), 1..5),
    ) {
        let [one, other] = [0, 1].map(|order| {
            let mut view = ServiceView::new(seeds.iter().copied().map(host).collect());
            let mut now = START;
            let decide = |(answers, seconds): &([Vec<_>; 2], u64)| {
                now = now + Duration::from_secs(*seconds);
                let decided = view.decide(answers[order].clone(), now);
                let server = decided.map(|it| it.ok().map(|it| (it.epoch, it.host.port / 10)));
                let sentinels: BTreeSet<_> = view.hosts().iter().map(|it| it.port).collect();
                (server, sentinels, view.take_must_reconnect())
            };
            rounds.iter().map(decide).collect::<Vec<_>>()
        });
        prop_assert_eq!(one, other);
    }

    #[test]
    fn newest_failover_wins_in_any_order_of_notices(
        seeds in seeds(),
        notices in vec((select(SENTINELS.to_vec()), 2..6_u16), 1..8),
    ) {
        let mut view = view_of(&seeds);
        for &(from, epoch) in &notices {
            view.notice(answer(from, epoch.into(), 10 * epoch), START);
        }
        let newest = notices.iter().map(|(_, epoch)| host(10 * epoch)).max_by_key(|it| it.port);
        prop_assert_eq!(view.just_announced(START).map(|it| it.host), newest);
        prop_assert!(view.take_must_reconnect());
    }
}
