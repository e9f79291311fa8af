"""The rows: values of `CONFIG`, and the ACLs and renamed commands of hardening guides.

Related settings share a row. A server gets only those of a row's settings that it knows. A setting
that is in no row must be in `irrelevant.py`.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field

from support.nodes import PASSWORD

ALL_KEYS = "~* &*"
ALL_RULES = f"{ALL_KEYS} +@all"
# The rules of docs/operations/connecting.md, for a lock whose key begins with `app:`.
LOCK_KEYS = "~app:* ~redismutex:{app:* ~redismutex:{*}:app:*"
ERA_KEYS = "~redismutex:*:era ~redismutex:*:lineage ~redismutex:*:inherited"
LEASES_KEY = "~redismutex:{0}:leases"
CUT_KEY = "~redismutex:{0}:cut"
MANUAL_COMMANDS = "+@all -@dangerous +info +client|info +client|list +cluster|slots +cluster|nodes"
# The commands that redis-py's lock needs besides scripts, also in a cluster.
REDIS_PY_COMMANDS = "+set +get +del +pttl +pexpire +ping +cluster|slots +command"


class Subject(enum.Enum):
    """What a row changes, which decides the deployments that it is crossed with."""

    SERVER = enum.auto()
    REPLICATION = enum.auto()
    CLUSTER = enum.auto()
    COMMANDS = enum.auto()


@dataclass(frozen=True)
class Row:
    name: str
    subject: Subject
    config: dict[str, str] = field(default_factory=dict)
    #: The ACL rules of the clients' user. With `None`, they log in as the default user.
    rules: str | None = ALL_RULES
    renamed: tuple[str, ...] = ()
    #: Clients cannot run `INFO`, so they cannot notice a restart.
    lacks_info: bool = False
    #: It acts only while a cluster is down, as it is for 2 s after a start. A rival must ask then.
    needs_outage: bool = False


def configured(subject, name, lines, **more):
    """`lines` are those of a redis.conf, with semicolons between them."""
    config = dict(line.strip().split(" ", 1) for line in lines.split(";"))
    return Row(name, subject, config, **more)


def server(name, lines, **more):
    return configured(Subject.SERVER, name, lines, **more)


def replication(name, lines):
    return configured(Subject.REPLICATION, name, lines)


def cluster(name, lines, **more):
    return configured(Subject.CLUSTER, name, lines, **more)


def acl(name, rules, **more):
    return Row(f"acl {name}", Subject.COMMANDS, rules=rules, **more)


def denied(rules, **more):
    return acl(rules, f"{ALL_RULES} {rules}", **more)


def renamed(commands, name=None, **more):
    return Row(f"renamed {name or commands}", Subject.COMMANDS, renamed=tuple(commands.split()), **more)


def lazy_freeing(value):
    kinds = ("eviction", "expire", "server-del", "user-del", "user-flush")
    return "; ".join([*(f"lazyfree-lazy-{kind} {value}" for kind in kinds), f"replica-lazy-flush {value}"])


#: Nothing is refused here, so a warning of two holders in another row is due to that row.
DEFAULTS = Row("defaults", Subject.COMMANDS)

SERVER_ROWS = [
    server("production", "appendonly yes; appendfsync always; maxmemory 256mb; maxmemory-policy noeviction"),
    server(
        "lax append-only file",
        """appendonly yes; appendfsync no; no-appendfsync-on-rewrite yes; aof-use-rdb-preamble no;
        aof-timestamp-enabled yes; auto-aof-rewrite-min-size 4kb; auto-aof-rewrite-percentage 50""",
    ),
    server(
        "snapshots",
        """save 5 1; stop-writes-on-bgsave-error no; rdbcompression no; rdbchecksum no;
        rdb-del-sync-files yes; sanitize-dump-payload yes""",
    ),
    server("idle timeout", "timeout 2; tcp-keepalive 1"),
    server("lazy expiry", f"hz 2; dynamic-hz no; activerehashing no; {lazy_freeing('yes')}"),
    server("eager expiry", f"hz 20; active-expire-effort 10; {lazy_freeing('no')}"),
    server(
        "no compact encodings",
        """hash-max-listpack-entries 0; hash-max-listpack-value 0; zset-max-listpack-entries 0;
        zset-max-listpack-value 0; set-max-intset-entries 0; set-max-listpack-entries 0;
        set-max-listpack-value 0; list-max-listpack-size 1; list-compress-depth 1""",
    ),
    server("threads", "io-threads 2; io-threads-do-reads yes; prefetch-batch-max-size 0; lookahead 1"),
    server(
        "tight limits",
        """maxclients 32; maxmemory-clients 4mb; client-query-buffer-limit 1mb; proto-max-bulk-len 1mb;
        client-output-buffer-limit normal 1mb 256kb 1 pubsub 64kb 16kb 1; busy-reply-threshold 1;
        tcp-backlog 16; max-new-connections-per-cycle 1""",
    ),
    server(
        "monitoring",
        """notify-keyspace-events KEA; slowlog-log-slower-than 0; latency-monitor-threshold 1;
        latency-tracking no; cluster-slot-stats-enabled yes; key-memory-histograms yes;
        cluster-compatibility-sample-ratio 100""",
    ),
    server(
        "databases and identity",
        """databases 1; cluster-databases 16; extended-redis-compatibility yes; availability-zone a;
        locale-collate C.UTF-8; hash-seed a""",
    ),
    server("import mode", "import-mode yes"),
    server(
        "password only",
        f"""requirepass {PASSWORD}; protected-mode no; acl-pubsub-default allchannels;
        enable-debug-command local; enable-protected-configs local""",
        rules=None,
    ),
]

REPLICATION_ROWS = [
    replication("min-replicas-to-write", "min-replicas-to-write 1; min-replicas-max-lag 2"),
    replication("writable replicas", "replica-read-only no; replica-ignore-maxmemory no"),
    replication(
        "strict replicas",
        "replica-serve-stale-data no; propagation-error-behavior panic; replica-ignore-disk-write-errors yes",
    ),
    replication("hidden replicas", "replica-priority 0; replica-announced no; replica-announce-ip 127.0.0.1"),
    replication(
        "short backlog",
        "repl-backlog-size 16kb; repl-backlog-ttl 1; repl-timeout 10; repl-ping-replica-period 1",
    ),
    replication("sync by disk", "repl-diskless-sync no; repl-disable-tcp-nodelay yes; repl-backlog-ttl 0"),
    replication(
        "sync without disk",
        """repl-diskless-load swapdb; dual-channel-replication-enabled yes; repl-diskless-sync-delay 5;
        repl-diskless-sync-max-replicas 1""",
    ),
]

CLUSTER_ROWS = [
    cluster("reads when down", "cluster-allow-reads-when-down yes", needs_outage=True),
    cluster(
        "full coverage",
        "cluster-require-full-coverage yes; cluster-allow-pubsubshard-when-down no; cluster-node-timeout 15000",
    ),
    cluster(
        "fixed roles",
        """cluster-replica-no-failover yes; cluster-replica-validity-factor 0; cluster-migration-barrier 9;
        cluster-allow-replica-migration no""",
    ),
    cluster(
        "announced names",
        """cluster-preferred-endpoint-type hostname; cluster-announce-hostname localhost;
        cluster-announce-human-nodename node""",
    ),
    cluster("announced addresses", "cluster-announce-ip 127.0.0.1; cluster-announce-client-ipv4 127.0.0.1"),
    cluster("unknown endpoints", "cluster-preferred-endpoint-type unknown-endpoint"),
]

ACL_ROWS = [
    acl("of the manual", f"{LOCK_KEYS} {ERA_KEYS} {LEASES_KEY} {CUT_KEY} &redismutex:* {MANUAL_COMMANDS}"),
    acl("without the cut record", f"{LOCK_KEYS} {ERA_KEYS} {LEASES_KEY} &redismutex:* {MANUAL_COMMANDS}"),
    acl("without the era record", f"{LOCK_KEYS} &* +@all"),
    acl("with only the lock's key", "~app:* resetchannels +@all"),
    acl("without channels", "~* resetchannels +@all"),
    acl("for redis-py", f"{ALL_KEYS} {REDIS_PY_COMMANDS} +@scripting", lacks_info=True),
    acl("for redis-py without EVAL", f"{ALL_KEYS} {REDIS_PY_COMMANDS} +evalsha +script|load", lacks_info=True),
    denied("-@dangerous", lacks_info=True),
    denied("-@dangerous +info"),
    denied("-@admin"),
    denied("-@scripting"),
    denied("-@sortedset"),
    denied("-@hash -@list -@set -@stream -@transaction"),
    denied("-@pubsub"),
    denied("-@connection"),
    denied("-time"),
    denied("-eval"),
]

RENAMED_ROWS = [
    renamed(
        "CONFIG DEBUG FLUSHALL FLUSHDB KEYS SHUTDOWN SAVE BGSAVE BGREWRITEAOF MONITOR SLAVEOF REPLICAOF "
        "RENAME SPOP SREM MIGRATE MODULE ACL",
        name="CONFIG and other administration",
    ),
    renamed("INFO", lacks_info=True),
    renamed("EVAL"),
    renamed("EVALSHA"),
    renamed("SCRIPT"),
    renamed("EVAL EVALSHA SCRIPT"),
    renamed("PEXPIRE"),
    renamed("TIME"),
    renamed("WAIT"),
    renamed("CLIENT HELLO ROLE"),
]

ROWS = [DEFAULTS, *SERVER_ROWS, *REPLICATION_ROWS, *CLUSTER_ROWS, *ACL_ROWS, *RENAMED_ROWS]
