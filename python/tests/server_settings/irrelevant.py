"""The settings of `CONFIG GET *` that are in no row, by the reason for that. The lists have no
patterns, so that each new setting of a server needs a decision."""

from __future__ import annotations

from server_settings.rows import ROWS

NAMES_BY_REASON = {
    "another name of a setting": """
        aof_rewrite_cpulist bgsave_cpulist bio_cpulist server_cpulist cluster-slave-no-failover
        cluster-slave-validity-factor commandlog-execution-slower-than hash-max-ziplist-entries
        hash-max-ziplist-value list-max-ziplist-size lua-time-limit min-slaves-max-lag min-slaves-to-write
        primaryauth primaryuser repl-ping-slave-period slave-announce-ip slave-announce-port
        slave-ignore-maxmemory slave-lazy-flush slave-priority slave-read-only slave-serve-stale-data slaveof
        zset-max-ziplist-entries zset-max-ziplist-value""",
    "each deployment sets it": "cluster-enabled dir masterauth masteruser port replicaof",
    "it says where a server listens, or at which port others reach it": """
        bind bind-source-addr cluster-announce-bus-port cluster-announce-client-ipv6
        cluster-announce-client-port cluster-announce-client-tls-port cluster-announce-port
        cluster-announce-tls-port cluster-port mptcp rdma-bind rdma-completion-vector rdma-port rdma-rx-size
        repl-mptcp replica-announce-port socket-mark-id unixsocket unixsocketgroup unixsocketperm""",
    "TLS decides whether a client connects, and changes no reply": """
        max-new-tls-connections-per-cycle tls-auth-clients tls-auth-clients-user tls-auto-reload-interval
        tls-ca-cert-dir tls-ca-cert-file tls-cert-file tls-ciphers tls-ciphersuites tls-client-cert-file
        tls-client-key-file tls-client-key-file-pass tls-cluster tls-dh-params-file tls-key-file
        tls-key-file-pass tls-port tls-prefer-server-ciphers tls-protocols tls-replication
        tls-session-cache-size tls-session-cache-timeout tls-session-caching""",
    "it names a file, or says how one is written or loaded, and the restarts here load none": """
        aclfile aof-disable-auto-gc aof-load-corrupt-tail-max-size aof-load-truncated
        aof-rewrite-incremental-fsync appenddirname appendfilename cluster-config-file
        cluster-config-save-behavior dbfilename pidfile rdb-save-incremental-fsync rdb-version-check""",
    "it concerns only logs and statistics": """
        acllog-max-len always-show-logo cluster-slot-migration-log-max-len commandlog-large-reply-max-len
        commandlog-large-request-max-len commandlog-reply-larger-than commandlog-request-larger-than
        commandlog-slow-execution-max-len crash-log-enabled crash-memcheck-enabled hide-user-data-from-log
        ignore-warnings latency-tracking-info-percentiles log-format log-timestamp-format logfile loglevel
        slowlog-entry-max-argc slowlog-entry-max-string-len slowlog-max-len syslog-enabled syslog-facility
        syslog-ident""",
    "it concerns only the process and its allocator": """
        active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us active-defrag-ignore-bytes
        active-defrag-max-scan-fields active-defrag-threshold-lower active-defrag-threshold-upper activedefrag
        aof-rewrite-cpulist bgsave-cpulist bio-cpulist daemonize disable-thp jemalloc-bg-thread oom-score-adj
        oom-score-adj-values proc-title-template server-cpulist set-proc-title supervised""",
    "it concerns a feature that no lock uses": """
        array-slice-size array-sparse-kmax array-sparse-kmin enable-module-command hll-sparse-max-bytes
        stream-idmp-duration stream-idmp-maxsize stream-node-max-bytes stream-node-max-entries
        tracking-table-max-keys vset-force-single-threaded-execution""",
    "it acts only in an orderly shutdown, a failover, a move of slots or a large sync": """
        cluster-blacklist-ttl cluster-link-sendbuf-limit cluster-manual-failover-timeout
        cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-write-pause-timeout
        replica-full-sync-buffer-limit shutdown-on-sigint shutdown-on-sigterm shutdown-timeout
        slot-migration-max-failover-repl-bytes""",
    "it tunes eviction, which deletes held locks in any case": """
        lfu-decay-time lfu-log-factor maxmemory-eviction-tenacity maxmemory-samples""",
}
IRRELEVANT = {name for names in NAMES_BY_REASON.values() for name in names.split()}
IN_ROWS = {name for row in ROWS for name in row.config}


def forgotten(settings):
    """Those of a server's `settings` that are neither in a row nor listed here."""
    return sorted(set(settings) - IN_ROWS - IRRELEVANT)
