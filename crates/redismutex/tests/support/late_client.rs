//! Sentinel services whose first client comes long after a promotion.

use crate::answered::TryUntilAnswered;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex_testkit::{ManualSentinel, PATIENCE, Sentinels, Server};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The `longest_lease`, and so the length of a failover pause.
pub(super) const PAUSE: Duration = Duration::from_secs(3);
/// The margin of 15 s, the pause, and 3 s for ages in whole seconds.
pub(super) const LONG_AGO: Duration = Duration::from_secs(15 + PAUSE.as_secs() + 3);

pub(super) fn client(url: String) -> Builder {
    let builder = RedisMutex::builder(url).expiry(PAUSE).longest_lease(PAUSE);
    builder.block_time(PATIENCE).reply_timeout(PATIENCE)
}

/// Lets a client write the era record on `primary`, and waits until `replicas` have it.
pub(super) fn use_once(client: Builder, primary: &Server, replicas: &[&Server]) {
    client.connect().unwrap().acquire("before").unwrap().release().unwrap();
    replicas.iter().for_each(|replica| replica.wait_until_caught_up(primary));
}

/// Asserts that a new client waits for a full pause, which outlasts every forgotten lease.
#[track_caller]
pub(super) fn assert_full_pause(client: Builder) {
    let asked = Instant::now();
    let _guard = client.connect().unwrap().acquire("key").unwrap();
    assert!(asked.elapsed() > PAUSE - PAUSE / 50, "granted after {:?}", asked.elapsed());
}

/// The Sentinels replace a dead primary. The first client comes `after` that, and does not wait.
pub(super) fn first_client_is_not_paused(client: impl Fn(String) -> Builder, after: Duration) {
    let sentinels = Sentinels::builder().replicas(2).start();
    let (old, replicas) = (sentinels.primary(), sentinels.replicas());
    use_once(client(sentinels.bare_url()), old, &replicas);
    old.kill9();
    let new = sentinels.replacement_of(old);
    replicas.iter().filter(|it| it.port() != new.port()).for_each(|it| it.wait_until_linked(new));
    sleep(after);
    let tried = client(sentinels.bare_url()).connect().unwrap().try_until_answered("key");
    assert!(matches!(tried, Ok(Some(_))), "{tried:?}");
}

/// A blue/green migration. Green is a copy of blue that was promoted long ago, with a replica of
/// its own, while the Sentinel still names blue.
pub(super) struct Migration {
    pub(super) sentinel: ManualSentinel,
    blue: Server,
    pub(super) green: Server,
    _replica: Server,
}

impl Migration {
    pub(super) fn prepare(client: impl Fn(String) -> Builder, wait: Duration) -> Self {
        let blue = Server::start();
        let (green, sentinel) = (Server::replica_of(&blue), ManualSentinel::start(blue.address()));
        use_once(client(sentinel.bare_url()), &blue, &[&green]);
        green.promote();
        let replica = Server::replica_of(&green);
        sleep(wait);
        Self { sentinel, blue, green, _replica: replica }
    }

    pub(super) fn switch(&self) {
        self.blue.kill9();
        self.sentinel.name(self.green.address());
    }
}
