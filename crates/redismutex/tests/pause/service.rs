//! A replicated service whose roles a test changes by hand, and checks of the failover pause.

use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::server::Builder;
use redismutex_testkit::{ManualSentinel, Server, eventually};
use std::time::Duration;

/// Two servers behind a Sentinel. At the start, `first` is the primary and `second` its replica.
pub(crate) struct Service {
    pub(crate) sentinel: ManualSentinel,
    pub(crate) first: Server,
    pub(crate) second: Server,
}

impl Service {
    pub(crate) fn start() -> Self {
        Self::of(&Server::builder())
    }

    pub(crate) fn of(servers: &Builder) -> Self {
        let first = servers.clone().start();
        let second = servers.clone().replica_of(&first);
        Self { sentinel: ManualSentinel::start(first.address()), first, second }
    }

    pub(crate) fn connect(&self) -> RedisMutex {
        crate::connect(self.sentinel.bare_url())
    }

    /// Promotes `second` without the grant of `key`, which is leaked. `first` stays a primary.
    pub(crate) fn lose_a_grant(&self, mutex: &RedisMutex, key: &str) {
        takes_a_free_lock(mutex, key);
        self.second.wait_until_caught_up(&self.first);
        self.second.fall_behind();
        mutex.acquire(key).unwrap().leak();
        self.second.promote();
        self.sentinel.name(self.second.address());
        self.first.admin().kill_clients();
    }
}

/// Takes and releases `key` within the block time, which is shorter than a pause.
pub(crate) fn takes_a_free_lock(mutex: &RedisMutex, key: &str) {
    mutex.acquire(key).unwrap().release().unwrap();
}

/// Checks that `key` is paused, and still is after a time in which a proof would have been found.
pub(crate) fn assert_paused(mutex: &RedisMutex, key: &str) {
    let is_paused = || {
        let tried = mutex.try_acquire(key);
        assert!(matches!(tried, Err(Error::Unavailable { .. })), "{key} is not paused: {tried:?}");
        mutex.inspect(key).is_ok_and(|state| state.settles.is_some())
    };
    eventually(is_paused);
    std::thread::sleep(Duration::from_millis(500));
    assert!(is_paused());
}

/// When the pause of a server outside a cluster began, in microseconds as text.
pub(crate) fn pause_start(server: &Server) -> String {
    let record = server.admin().get("redismutex:{0}:era").unwrap();
    record.split(' ').nth(2).unwrap().to_owned()
}

/// Makes the era records of `server` a day older, so that their pauses are over.
pub(crate) fn age_records(server: &Server) {
    let admin = server.admin();
    for key in admin.keys_matching("redismutex:*:era") {
        let mut fields: Vec<_> = admin.get(&key).unwrap().split(' ').map(str::to_owned).collect();
        for time in &mut fields[1..3] {
            *time = (time.parse::<u64>().unwrap() - 86_400_000_000).to_string();
        }
        admin.cmd(&["SET", &key, &fields.join(" "), "KEEPTTL"]);
    }
}

/// Makes the pauses of `server` a day older, and their marks with them.
pub(crate) fn wait_out_the_pause(server: &Server) {
    let admin = server.admin();
    let lineage = admin.keys_matching("redismutex:*:lineage").remove(0);
    let era = lineage.replace(":lineage", ":era");
    let start = || admin.get(&era).unwrap().split(' ').nth(2).unwrap().to_owned();
    let since = start();
    age_records(server);
    admin.cmd(&["SET", &lineage, &admin.get(&lineage).unwrap().replace(&since, &start())]);
}
