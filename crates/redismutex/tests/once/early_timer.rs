//! Timers that fire just before their period begins.

mod timed {
    use crate::{begun, done, mutex};
    use redismutex::Once;
    use redismutex_testkit::Server;
    use std::thread;
    use std::time::{Duration, SystemTime};

    /// Its last hundredth is longer than [`EARLY`].
    const PERIOD: Duration = Duration::from_secs(6);
    const EARLY: Duration = Duration::from_millis(50);

    #[test]
    fn early_hosts_neither_skip_nor_double_a_period() {
        let server = Server::start();
        let hosts = [(); 2].map(|()| mutex(&server));
        let first = begun(hosts[0].once("has run", PERIOD));
        let next = first.due() + PERIOD;
        first.finish(0).unwrap();

        let fire = |host: usize, key: &'static str| {
            thread::sleep((next - EARLY).duration_since(SystemTime::now()).unwrap_or_default());
            let Once::Run(turn) = hosts[host].once(key, PERIOD).unwrap() else { return None };
            let due = turn.due();
            turn.finish(0).unwrap();
            Some((key, due))
        };
        let calls = [(0, "has run"), (1, "has run"), (0, "new"), (1, "new")];
        let runs: Vec<_> = thread::scope(|scope| {
            let timers = calls.map(|(host, key)| scope.spawn(move || fire(host, key)));
            timers.into_iter().filter_map(|it| it.join().unwrap()).collect()
        });
        assert_eq!(runs, [("has run", next), ("new", next)]);
        for key in ["has run", "new"] {
            assert_eq!(done(hosts[0].once(key, PERIOD)).due, next);
        }
    }
}
