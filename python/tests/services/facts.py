"""What each managed service does, as far as its imitation needs to know.

A comment above a fact gives its source, or says that it is assumed. A fact that a record leaves to
the default of `Service` is assumed too. `a/b` names a repository on GitHub.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace


class Form(enum.Enum):
    """What is behind the service's address."""

    SINGLE = enum.auto()
    CLUSTER = enum.auto()
    #: A proxy that poses as a cluster of one node.
    VIRTUAL_CLUSTER = enum.auto()
    #: A proxy that poses as one server, but refuses a script with keys of several slots.
    HIDDEN_SHARDS = enum.auto()


@dataclass(frozen=True)
class Service:
    #: The first cell of its row in the page's table. Several services may share a row.
    row: str
    #: The default number, or two where the user has to choose.
    replicas: int
    #: The default of `maxmemory-policy`.
    policy: str = "volatile-lru"
    is_policy_fixed: bool = False
    form: Form = Form.SINGLE
    unknown_commands: str = "CONFIG"
    #: The only fields that `INFO` shows. None stands for all those of a real server.
    info_fields: str | None = None
    #: The line that `INFO` shows as its only replica, whatever the real ones do.
    placeholder_replica: str | None = None
    has_info_in_scripts: bool = True
    has_time_in_scripts: bool = True
    #: `run_id` and the uptime belong to the database, and outlive its processes.
    shows_database_age: bool = False
    #: Connections stay open through a failover.
    keeps_connections: bool = False
    #: No acknowledged write is lost.
    is_durable: bool = False
    #: It can come back without any data.
    can_lose_all: bool = True
    #: The outage in maintenance. "A few seconds" and an unknown time count as 5.
    switch_seconds: float = 5
    #: The outage after a crash.
    crash_seconds: float = 5
    #: Maintenance adds a server before it removes one.
    adds_spare_first: bool = False
    #: Maintenance restarts the user's application.
    restarts_clients: bool = False


COMMON_FIELDS = "redis_version redis_mode cluster_enabled connected_clients"

# Pages of docs.aws.amazon.com/AmazonElastiCache/latest/dg.
ELASTICACHE = Service(
    row="ElastiCache, cluster mode off",
    # The user chooses.
    replicas=2,
    # ParameterGroups.Redis.
    policy="volatile-lru",
    # SupportedCommands, which takes WAIT away only from serverless caches.
    unknown_commands="CONFIG",
    # oliver006/redis_exporter issue 597 shows `run_id` and the uptime. INFO in scripts is assumed.
    info_fields=None,
    # VersionManagement: a few seconds in an upgrade.
    switch_seconds=5,
    # AutoFailover: a few seconds for the promotion. The time to detect the crash is unknown.
    crash_seconds=5,
)
AMAZON_DURABLE = Service(
    row="ElastiCache, synchronous durability",
    # As in the example of Durability.GettingStarted.
    replicas=1,
    form=Form.CLUSTER,
    # Durability.Consistency, for both.
    is_durable=True,
    can_lose_all=False,
    # Assumed.
    switch_seconds=0,
)
# Pages of MicrosoftDocs/azure-docs, in articles/azure-cache-for-redis.
AZURE_CACHE = Service(
    row="Azure Cache for Redis, Standard or Premium",
    # cache-failover.md.
    replicas=1,
    # A user's output of version 6.0.14, in a page "Redis Cache Commands". It shows the policy too.
    info_fields=f"{COMMON_FIELDS} run_id uptime_in_seconds used_memory maxmemory maxmemory_policy role",
    # cache-failover.md: under 1 s.
    switch_seconds=1,
    # cache-failover.md: 10 to 15 s.
    crash_seconds=15,
)
# Pages of redis/docs, in content/operate.
REDIS_CLOUD = Service(
    row="Redis Cloud",
    # rc/databases/configuration/high-availability.md: one at most, and none on the free plan.
    replicas=1,
    # rc/databases/configuration/data-eviction-policies.md.
    policy="volatile-lru",
    # rs/references/compatibility/commands, which gives WAIT only to Flexible plans, now called Pro.
    # The real CONFIG GET shows a few settings.
    unknown_commands="CONFIG ROLE CLUSTER",
    # sidekiq/sidekiq issue 5086 shows version 6.0.9, with `run_id`, the uptime and no `maxmemory`.
    # It has no policy either. That later versions show one is assumed.
    info_fields=f"{COMMON_FIELDS} run_id uptime_in_seconds used_memory maxmemory_policy aof_enabled role",
    # kubernetes/networking/ingress.md shows version 5.0.5, with this line and no replication id.
    placeholder_replica="ip=0.0.0.0,port=0,state=online,offset=0,lag=0",
    # rs/references/compatibility/commands.
    has_info_in_scripts=False,
    # The same issue shows an uptime of 2830 days, more than the age of that version. That `run_id`
    # lasts as long is assumed.
    shows_database_age=True,
    # Assumed, as the harder case.
    keeps_connections=True,
    # rc/subscriptions/maintenance/_index.md: a few seconds.
    switch_seconds=5,
)
# Pages of MicrosoftDocs/azure-docs, in articles/redis. By architecture.md, it runs the software of
# Redis Cloud, so the same commands and the same INFO are assumed.
AZURE_MANAGED = replace(
    REDIS_CLOUD,
    row="Azure Managed Redis, Enterprise or non-clustered policy",
    # best-practices-memory-management.md.
    policy="volatile-lru",
    # failover.md: under 1 s.
    switch_seconds=1,
    # failover.md: 10 to 15 s.
    crash_seconds=15,
)
# Pages of docs.cloud.google.com/memorystore/docs. The fields of INFO are assumed.
MEMORYSTORE_CLUSTER = Service(
    row="Memorystore for Redis Cluster or Valkey",
    # cluster/ha-and-replicas: the user chooses 0 to 5.
    replicas=2,
    # cluster/supported-instance-configurations, and the same page under valkey.
    policy="volatile-lru",
    form=Form.CLUSTER,
    # valkey/supported-commands, which lists WAIT and INFO. cluster/ha-and-replicas advises WAIT.
    unknown_commands="CONFIG ACL",
    # cluster/about-maintenance, for both.
    switch_seconds=0,
    adds_spare_first=True,
    # cluster/ha-and-replicas: tens of seconds.
    crash_seconds=30,
)

SERVICES = {
    "elasticache": ELASTICACHE,
    "elasticache-cluster": replace(
        ELASTICACHE,
        row="ElastiCache, cluster mode on",
        form=Form.CLUSTER,
        # AutoFailover: writes go on while a node is replaced.
        switch_seconds=0,
    ),
    "elasticache-serverless": Service(
        row="ElastiCache Serverless",
        # Assumed.
        replicas=1,
        # RedisConfiguration, for all three.
        policy="volatile-lru",
        is_policy_fixed=True,
        form=Form.VIRTUAL_CLUSTER,
        # SupportedCommands. The real service keeps part of CLIENT, but not ID, INFO or LIST.
        unknown_commands="CONFIG WAIT CLIENT",
        # otovo/redis-rate-limiters pull request 11 and cristipufu/aspnetcore-redis-rate-limiting
        # issue 154, both of 2024.
        has_time_in_scripts=False,
        # All that follows is assumed.
        info_fields=f"{COMMON_FIELDS} role connected_slaves",
        has_info_in_scripts=False,
        keeps_connections=True,
        can_lose_all=False,
        switch_seconds=1,
    ),
    "elasticache-durable": AMAZON_DURABLE,
    # docs.aws.amazon.com/memorydb/latest/devguide/consistency.html makes the same promise. The rest
    # is assumed.
    "memorydb": replace(
        AMAZON_DURABLE,
        row="MemoryDB",
    ),
    "azure-cache-standard": AZURE_CACHE,
    "azure-cache-premium": AZURE_CACHE,
    "azure-managed-oss": replace(
        AZURE_MANAGED,
        row="Azure Managed Redis, OSS policy",
        # architecture.md has the cluster's protocol. The real service shows several shards.
        form=Form.VIRTUAL_CLUSTER,
        # best-practices-client-libraries.md blocks CLUSTER only under the Enterprise policy.
        unknown_commands="CONFIG ROLE",
    ),
    "azure-managed-enterprise": replace(
        AZURE_MANAGED,
        # architecture.md.
        form=Form.HIDDEN_SHARDS,
    ),
    "azure-managed-nonclustered": AZURE_MANAGED,
    "memorystore-redis": Service(
        row="Memorystore for Redis, Standard",
        # redis/high-availability-for-memorystore-for-redis: one, or 1 to 5 read replicas.
        replicas=1,
        # oliver006/redis_exporter issue 315 shows this policy, the role and the replicas in INFO.
        # The other fields are assumed.
        policy="volatile-lru",
        # redis/supported-commands, which lists WAIT and INFO. The real refusal is NOPERM, and some
        # editions of that page allow part of CLIENT.
        unknown_commands="CONFIG CLIENT ACL CLUSTER COMMAND",
        # redis/high-availability-for-memorystore-for-redis gives both as averages.
        switch_seconds=15,
        crash_seconds=30,
    ),
    "memorystore-cluster": MEMORYSTORE_CLUSTER,
    "memorystore-valkey": replace(
        MEMORYSTORE_CLUSTER,
        # valkey/ha-and-replicas: with cluster mode disabled, maintenance too takes 30 s on average.
        form=Form.SINGLE,
        switch_seconds=30,
    ),
    "redis-cloud-essentials": replace(
        REDIS_CLOUD,
        # rs/references/compatibility/commands.
        unknown_commands="CONFIG ROLE CLUSTER WAIT",
    ),
    "redis-cloud-pro": REDIS_CLOUD,
    # Pages of upstash/docs, in redis.
    "upstash": Service(
        row="Upstash",
        # features/replication.mdx says that there are replicas. Their number is assumed.
        replicas=1,
        # features/eviction.mdx.
        policy="noeviction",
        # commands has a page for WAIT, and none for ROLE or CLUSTER. The real CONFIG GET shows one
        # setting.
        unknown_commands="CONFIG ROLE CLUSTER",
        # commands/server/info.mdx accepts no section `replication`, although its introduction names
        # one. The fields of the other sections are assumed.
        info_fields=f"{COMMON_FIELDS} used_memory maxmemory maxmemory_policy",
        # Assumed, as the harder case.
        keeps_connections=True,
        # features/durability.mdx.
        can_lose_all=False,
    ),
    # sidekiq/sidekiq issue 6162 shows `run_id` and the uptime. The rest of INFO is assumed.
    "heroku": Service(
        row="Heroku",
        # help.heroku.com/YS1LUDS6, for both.
        replicas=1,
        restarts_clients=True,
        # Assumed.
        policy="noeviction",
    ),
    # Pages of aiven/aiven-docs, in docs/products/valkey. The fields of INFO are assumed.
    "aiven": Service(
        row="Aiven",
        # concepts/high-availability.md: one on the plan Business, two on Premium, and none below.
        replicas=1,
        # concepts/memory-usage.md.
        policy="noeviction",
        # reference/restricted-commands.md, which names neither WAIT nor INFO.
        unknown_commands="CONFIG ACL CLUSTER COMMAND",
        # docs/platform/concepts/maintenance-window.md, for both: several seconds.
        switch_seconds=5,
        adds_spare_first=True,
    ),
    "digitalocean": Service(
        row="DigitalOcean",
        # docs.digitalocean.com/products/databases/valkey/how-to/add-standby-nodes: one at most.
        replicas=1,
        # Both are assumed.
        policy="noeviction",
        unknown_commands="CONFIG ACL CLUSTER COMMAND",
    ),
    # skills/render-keyvalue/SKILL.md of render-oss/skills. The fields of INFO are assumed.
    "render": Service(
        row="Render",
        # Assumed, because it mentions none.
        replicas=0,
        # Assumed, from its example.
        policy="allkeys-lru",
        # It gives 1 to 2 minutes for an upgrade.
        switch_seconds=60,
    ),
    # content/docs/databases/redis.md of railwayapp/docs: one container of the stock image.
    "railway": Service(
        row="Railway, one server",
        replicas=0,
        policy="noeviction",
        unknown_commands="",
    ),
}
