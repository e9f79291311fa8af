//! The commands that the client and its scripts send, each with a request that tries the ACL.
//!
//! `tests/tools/doctor_rules.rs` compares this table with their source, and fails if they differ.

/// Stands for a key that does not exist, in the request of a [`Command`].
pub(super) const KEY: &str = "KEY";
/// A channel on which no client expects a message.
pub(super) const CHANNEL: &str = "redismutex:doctor:acl";
/// A channel with a hash tag, to which the client subscribes with SSUBSCRIBE.
const SHARD_CHANNEL: &str = "redismutex:{doctor}:acl";
const NO_DIGEST: &str = "0000000000000000000000000000000000000000";

/// Which clients send a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    All,
    /// Those of a database other than 0.
    Database,
    /// Those of Sentinels or a cluster.
    Failover,
    Cluster,
    /// Those of a cluster of Redis 7 or later, or of Valkey.
    ShardedPubSub,
}

pub(super) enum Probe {
    /// A request that changes nothing. Its number of words must be right, because the server
    /// checks that before the ACL. It checks the words themselves only afterwards.
    Request(&'static [&'static str]),
    Subscription(&'static str),
}

pub(super) struct Command {
    /// The name in an ACL rule.
    pub(super) name: &'static str,
    pub(super) sender: Sender,
    pub(super) probe: Probe,
}

const fn of(sender: Sender, name: &'static str, request: &'static [&'static str]) -> Command {
    Command { name, sender, probe: Probe::Request(request) }
}

const fn all(name: &'static str, request: &'static [&'static str]) -> Command {
    of(Sender::All, name, request)
}

/// A name occurs more than once if an ACL may allow only some of its subcommands.
pub(super) const COMMANDS: &[Command] = &[
    all("eval", &["EVAL", "return 1", "0"]),
    all("evalsha", &["EVALSHA", NO_DIGEST, "0"]),
    all("script|exists", &["SCRIPT", "EXISTS", NO_DIGEST]),
    all("script|load", &["SCRIPT", "LOAD", "return 1"]),
    all("get", &["GET", KEY]),
    all("set", &["SET", KEY, "-", "XX", "PX", "1"]),
    all("del", &["DEL", KEY]),
    all("exists", &["EXISTS", KEY]),
    all("pexpire", &["PEXPIRE", KEY, "1"]),
    all("pttl", &["PTTL", KEY]),
    all("zadd", &["ZADD", KEY, "XX", "0", "-"]),
    all("zcard", &["ZCARD", KEY]),
    all("zpopmin", &["ZPOPMIN", KEY]),
    all("zrange", &["ZRANGE", KEY, "0", "0"]),
    all("zrank", &["ZRANK", KEY, "-"]),
    all("zrem", &["ZREM", KEY, "-"]),
    all("zremrangebyscore", &["ZREMRANGEBYSCORE", KEY, "0", "0"]),
    all("zscore", &["ZSCORE", KEY, "-"]),
    all("hget", &["HGET", KEY, "-"]),
    all("hdel", &["HDEL", KEY, "-"]),
    // The last field has no value, so nothing is written.
    all("hset", &["HSET", KEY, "-", "-", "-"]),
    all("time", &["TIME"]),
    all("info", &["INFO", "server"]),
    all("wait", &["WAIT", "-", "-"]),
    all("ping", &["PING"]),
    all("client|info", &["CLIENT", "INFO"]),
    all("publish", &["PUBLISH", CHANNEL, "-"]),
    all("pubsub", &["PUBSUB", "NUMSUB", CHANNEL]),
    all("pubsub", &["PUBSUB", "CHANNELS", CHANNEL]),
    Command { name: "subscribe", sender: Sender::All, probe: Probe::Subscription(CHANNEL) },
    of(Sender::Database, "select", &["SELECT", "-"]),
    of(Sender::Failover, "client|list", &["CLIENT", "LIST", "TYPE", "replica"]),
    // ASKING applies to the next command, which must name no key.
    of(Sender::Cluster, "asking", &["ASKING"]),
    of(Sender::Cluster, "cluster|slots", &["CLUSTER", "SLOTS"]),
    of(Sender::Cluster, "cluster|nodes", &["CLUSTER", "NODES"]),
    of(Sender::Cluster, "pubsub", &["PUBSUB", "SHARDNUMSUB", SHARD_CHANNEL]),
    of(Sender::Cluster, "pubsub", &["PUBSUB", "SHARDCHANNELS", SHARD_CHANNEL]),
    of(Sender::ShardedPubSub, "spublish", &["SPUBLISH", SHARD_CHANNEL, "-"]),
    Command {
        name: "ssubscribe",
        sender: Sender::ShardedPubSub,
        probe: Probe::Subscription(SHARD_CHANNEL),
    },
];
