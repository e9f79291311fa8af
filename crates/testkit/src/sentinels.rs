//! A private Sentinel deployment: a primary, its replicas and three sentinels.

use std::time::{Duration, Instant};

use crate::server::{Builder as ServerBuilder, Login, named_by_all};
use crate::wait::{patient, until};
use crate::{Flavor, Reply, Server};

const SENTINELS: usize = 3;
const QUORUM: usize = 2;
/// Sentinel's default intervals between hello messages and between `INFO` calls, in milliseconds.
const PERIODS: [&str; 4] = ["PUBLISH-PERIOD", "2000", "INFO-PERIOD", "10000"];
/// Shorter periods, so that the sentinels discover each other quickly at the start.
const QUICK_PERIODS: [&str; 4] = ["PUBLISH-PERIOD", "50", "INFO-PERIOD", "100"];
/// Turns off TILT mode, in which a sentinel on a busy machine would do nothing for 30 s.
const NO_TILT: [&str; 2] = ["TILT-TRIGGER", "600000"];

/// `down-after-milliseconds` while the sentinels are to replace a silent primary.
const DOWN_SOON: &str = "1000";
/// `down-after-milliseconds` at all other times, so that a stall starts no failover.
const DOWN_NEVER: &str = "600000";

/// When to retry a failover that has not finished: `failover-timeout` plus a margin.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Configures and starts a [`Sentinels`] deployment.
#[derive(Clone, Debug)]
pub struct Builder {
    servers: ServerBuilder,
    sentinels: ServerBuilder,
    replicas: usize,
    parallel_syncs: usize,
    has_short_periods: bool,
}

impl Builder {
    /// The server version, which the sentinels run too.
    #[must_use]
    pub fn flavor(mut self, flavor: Flavor) -> Self {
        self.servers = self.servers.flavor(flavor);
        self.sentinels = self.sentinels.flavor(flavor);
        self
    }

    /// How many replicas the primary has. One by default.
    #[must_use]
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = replicas;
        self
    }

    /// `parallel-syncs`. One by default.
    #[must_use]
    pub fn parallel_syncs(mut self, replicas: usize) -> Self {
        self.parallel_syncs = replicas;
        self
    }

    /// Shortens the sentinels' periods, so that a former primary becomes a replica in about a
    /// second instead of ten. Off by default. Needs Redis 7.0 or newer.
    #[must_use]
    pub fn quick(mut self, quick: bool) -> Self {
        self.has_short_periods = quick;
        self
    }

    /// Requires this login on the primary and its replicas. Use `default` for a password alone.
    #[must_use]
    pub fn login(mut self, user: &str, password: &str) -> Self {
        self.servers = self.servers.login(user, password);
        self
    }

    /// Requires this login on the sentinels. Use `default` for a password alone.
    #[must_use]
    pub fn sentinel_login(mut self, user: &str, password: &str) -> Self {
        self.sentinels = self.sentinels.login(user, password);
        self
    }

    /// Adds a line to the configuration files of the primary and its replicas:
    /// `.arg("min-replicas-to-write", "1")`.
    #[must_use]
    pub fn arg(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.servers = self.servers.arg(name, value);
        self
    }

    /// Starts everything and waits until each sentinel knows all the others.
    #[must_use]
    pub fn start(self) -> Sentinels {
        let mut servers = vec![self.servers.clone().start()];
        for _ in 0..self.replicas {
            let replica = self.servers.clone().replica_of(&servers[0]);
            servers.push(replica);
        }
        let watching = self.watching(&servers[0]);
        let sentinels = (0..SENTINELS).map(|_| watching.clone().start()).collect();
        let has_short_periods = self.has_short_periods;
        let all = Sentinels { servers, sentinels, has_short_periods, watching };
        all.tune(&[&QUICK_PERIODS[..], &NO_TILT].concat());
        until("all sentinels know each other and the replicas", || {
            all.sentinels.iter().try_for_each(|sentinel| all.is_known_to(sentinel))
        });
        if !self.has_short_periods {
            all.tune(&PERIODS);
        }
        all
    }

    fn watching(&self, primary: &Server) -> ServerBuilder {
        let name = Sentinels::SERVICE;
        let mut lines = vec![
            ("monitor", format!("{name} 127.0.0.1 {} {QUORUM}", primary.port())),
            ("down-after-milliseconds", format!("{name} {DOWN_NEVER}")),
            ("parallel-syncs", format!("{name} {}", self.parallel_syncs)),
            // Sentinel waits twice this timeout before it starts another failover.
            ("failover-timeout", format!("{name} 5000")),
        ];
        if let Some(Login { user, password }) = &self.servers.login {
            lines.push(("auth-user", format!("{name} {user}")));
            lines.push(("auth-pass", format!("{name} {password}")));
        }
        if let Some(Login { user, password }) = &self.sentinels.login {
            lines.push(("sentinel-user", user.clone()));
            lines.push(("sentinel-pass", password.clone()));
        }
        let add = |builder: ServerBuilder, (name, value)| {
            builder.arg("sentinel", format!("{name} {value}"))
        };
        lines.into_iter().fold(self.sentinels.clone().sentinel(), add)
    }
}

/// A primary, its replicas, and the sentinels that monitor them as [`SERVICE`](Self::SERVICE).
#[derive(Debug)]
pub struct Sentinels {
    // The sentinels are declared first, so they are dropped first and start no failover when the
    // servers stop.
    sentinels: Vec<Server>,
    has_short_periods: bool,
    servers: Vec<Server>,
    /// The configuration of a sentinel, which names the first primary.
    watching: ServerBuilder,
}

impl Sentinels {
    pub const SERVICE: &'static str = "locks";

    /// Starts a primary, one replica and three sentinels, of which two must agree on a failover.
    #[must_use]
    pub fn start() -> Self {
        Self::builder().start()
    }

    #[must_use]
    pub fn builder() -> Builder {
        Builder {
            servers: Server::builder(),
            sentinels: Server::builder(),
            replicas: 1,
            parallel_syncs: 1,
            has_short_periods: false,
        }
    }

    /// [`bare_url`](Self::bare_url), made [`patient`]. Further parameters follow with `&`.
    #[must_use]
    pub fn url(&self) -> String {
        patient(self.bare_url())
    }

    /// `redis+sentinel://host1,host2,host3/service/0`, without any login.
    #[must_use]
    pub fn bare_url(&self) -> String {
        let hosts: Vec<_> = self.sentinels.iter().map(|one| one.address().to_string()).collect();
        format!("redis+sentinel://{}/{}/0", hosts.join(","), Self::SERVICE)
    }

    /// The three sentinels, which can be paused, killed and queried like any server.
    #[must_use]
    pub fn sentinels(&self) -> &[Server] {
        &self.sentinels
    }

    /// Starts one more sentinel at a new address, and waits until the running ones list it.
    #[must_use]
    pub fn another_sentinel(&self) -> Server {
        let new = self.watching.clone().start();
        let port = Some(new.port().to_string());
        for sentinel in self.sentinels.iter().filter(|sentinel| sentinel.is_awake()) {
            until(&format!("{sentinel:?} lists {new:?}"), || {
                let peers = sentinel.ask(&["SENTINEL", "SENTINELS", Self::SERVICE])?;
                let mut fields = peers.parts().iter().flat_map(|it| it.parts().as_chunks::<2>().0);
                let is_listed = fields
                    .any(|it| it[0].text().as_deref() == Some("port") && it[1].text() == port);
                is_listed.then_some(()).ok_or_else(|| format!("it lists {peers:?}"))
            });
        }
        new
    }

    /// The watched servers, whatever their roles are now.
    #[must_use]
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// The primary. Waits until all responsive sentinels agree and the server reports that role.
    #[must_use]
    pub fn primary(&self) -> &Server {
        until("all sentinels name one primary", || self.agreed())
    }

    /// The replicas of [`primary`](Self::primary), former primaries among them.
    #[must_use]
    pub fn replicas(&self) -> Vec<&Server> {
        let primary = self.primary().port();
        self.servers.iter().filter(|server| server.port() != primary).collect()
    }

    /// Lets the sentinels replace a primary that is silent for a second, also in a stall. Without
    /// this they do so only during [`replacement_of`](Self::replacement_of).
    pub fn allow_automatic_failover(&self) {
        self.set_down_after(DOWN_SOON);
    }

    fn set_down_after(&self, millis: &str) {
        for sentinel in self.sentinels.iter().filter(|sentinel| sentinel.is_awake()) {
            sentinel.must(&["SENTINEL", "SET", Self::SERVICE, "down-after-milliseconds", millis]);
        }
    }

    /// Lets the sentinels replace `old`, which was killed or paused, and gives the new primary.
    #[must_use]
    pub fn replacement_of(&self, old: &Server) -> &Server {
        self.allow_automatic_failover();
        let new = until(&format!("the sentinels replace {old:?}"), || {
            let primary = self.agreed()?;
            let replaced = primary.port() != old.port();
            replaced.then_some(primary).ok_or_else(|| "they still name it".to_string())
        });
        self.set_down_after(DOWN_NEVER);
        new
    }

    /// Waits until all other servers replicate from the current primary.
    pub fn wait_until_linked(&self) {
        until("all servers follow the primary", || {
            // Wait for the sentinels too: one that is still busy with a failover misses the next.
            self.sentinels.iter().try_for_each(|sentinel| self.is_known_to(sentinel))?;
            self.agreed()?.is_followed_by(self.servers.iter())
        });
    }

    /// Runs `SENTINEL FAILOVER`, and returns the new primary once all sentinels agree.
    ///
    /// The old primary keeps its role for up to ten seconds, unless the sentinels are
    /// [`quick`](Builder::quick). [`Server::wait_until_linked`] waits for its demotion.
    pub fn failover(&self) -> &Server {
        self.failover_by(&["SENTINEL", "FAILOVER", Self::SERVICE])
    }

    /// Like [`failover`](Self::failover), with Valkey's option `COORDINATED`, which loses no write.
    pub fn coordinated_failover(&self) -> &Server {
        self.failover_by(&["SENTINEL", "FAILOVER", Self::SERVICE, "COORDINATED"])
    }

    fn failover_by(&self, command: &[&str]) -> &Server {
        let old = self.primary();
        // Restore the default periods. With short ones, the other sentinels would demote the new
        // primary before the leader announces it.
        self.tune(&PERIODS);
        let mut again = Instant::now();
        let new = until(&format!("the sentinels replace {old:?}"), || {
            if let Ok(primary) = self.agreed()
                && primary.port() != old.port()
            {
                return Ok(primary);
            }
            // A busy machine may silently abort the failover, so the command is repeated.
            let mut answer = None;
            if Instant::now() >= again {
                let reply = self.awake()?.ask(command)?;
                // Retry a refusal such as `NOGOODSLAVE` (stale data on the replicas) at once.
                let begun = !reply.is_error() || format!("{reply:?}").contains("INPROG");
                again = Instant::now() + if begun { FAILOVER_TIMEOUT } else { Duration::ZERO };
                answer = Some(reply);
            }
            Err(format!("{answer:?}"))
        });
        if self.has_short_periods {
            self.tune(&QUICK_PERIODS);
        }
        new
    }

    fn awake(&self) -> Result<&Server, String> {
        let awake = self.sentinels.iter().find(|sentinel| sentinel.is_awake());
        awake.ok_or_else(|| "no sentinel runs".to_string())
    }

    fn agreed(&self) -> Result<&Server, String> {
        let server = named_by_all(&self.sentinels, &self.servers, Self::named_by)?;
        // The sentinels may still name a dead server.
        let took_over = server.is_awake() && server.says_primary()?;
        took_over.then_some(server).ok_or_else(|| format!("{server:?} is no primary"))
    }

    fn named_by(sentinel: &Server) -> Result<u16, String> {
        let reply = sentinel.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Self::SERVICE])?;
        let port = reply.parts().get(1).and_then(Reply::int);
        let port = port.and_then(|port| u16::try_from(port).ok());
        port.ok_or_else(|| format!("{sentinel:?} names {reply:?}"))
    }

    /// Sets the sentinels' timers. Redis 6.2 lacks `SENTINEL DEBUG`, so errors are ignored.
    fn tune(&self, periods: &[&str]) {
        for sentinel in &self.sentinels {
            let _ = sentinel.ask(&[&["SENTINEL", "DEBUG"], periods].concat());
        }
    }

    fn is_known_to(&self, sentinel: &Server) -> Result<(), String> {
        let reply = sentinel.ask(&["SENTINEL", "MASTER", Self::SERVICE])?;
        let field = |name: &str| {
            let mut pairs = reply.parts().as_chunks::<2>().0.iter();
            let pair = pairs.find(|pair| pair[0].text().as_deref() == Some(name));
            pair.and_then(|pair| pair[1].text()).unwrap_or_default()
        };
        let known = field("flags") == "master"
            && field("num-slaves") == (self.servers.len() - 1).to_string()
            && field("num-other-sentinels") == (SENTINELS - 1).to_string();
        known.then_some(()).ok_or_else(|| format!("{sentinel:?} says {reply:?}"))
    }
}
