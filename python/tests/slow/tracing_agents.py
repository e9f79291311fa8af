"""Clients that a real tracing agent watches keep the native transport. `cargo xtask slow frameworks`
installs the agents and names this file; the gate does not collect it."""

import os
import sys

import pytest

from support.processes import run_program

AGENTS = {
    # Without an `elasticapm.Client`, nothing is exported or looked up.
    "elastic-apm": "import elasticapm; elasticapm.instrument()",
    "ddtrace": "import ddtrace; ddtrace.patch(redis=True)",
    "newrelic": "import newrelic.agent; newrelic.agent.initialize()",
}
OFF = [
    "DD_TRACE_ENABLED", "DD_INSTRUMENTATION_TELEMETRY_ENABLED", "DD_REMOTE_CONFIGURATION_ENABLED",
    "DD_CRASHTRACKING_ENABLED", "DD_RUNTIME_METRICS_ENABLED", "DD_TRACE_STARTUP_LOGS",
    "DD_TRACE_STATS_COMPUTATION_ENABLED", "NEW_RELIC_MONITOR_MODE",
    *(f"NEW_RELIC_UTILIZATION_DETECT_{cloud}" for cloud in ("AWS", "AZURE", "GCP")),
]  # fmt: skip
PROGRAM = """
import sys, types, redis, redis.asyncio, redismutex.aio
methods = [redis.Redis.execute_command, redis.Redis.set]
assert any(type(it) is not types.FunctionType for it in methods), "the agent has wrapped nothing"
url, key = sys.argv[1:]
client = redis.from_url(url)
with redismutex.RedisMutex(client, transport="native", expiry=600).acquire(key):
    assert client.exists(key)
redismutex.aio.RedisMutex(redis.asyncio.from_url(url), transport="native")
# These two never connect.
port = client.connection_pool.connection_kwargs["port"]
redismutex.RedisMutex(redis.Sentinel([("127.0.0.1", port)]).master_for("it"), transport="native")
redismutex.aio.RedisMutex(redis.asyncio.RedisCluster("127.0.0.1", port), transport="native")
"""


@pytest.mark.parametrize("agent", AGENTS)
def test_traced_client_is_native(server, key, agent, tmp_path):
    assert "ddtrace" not in sys.modules, "run pytest with --disable-plugin-autoload"
    environment = {
        **os.environ,
        **dict.fromkeys(OFF, "false"),
        "DD_TRACE_AGENT_URL": f"unix://{tmp_path}/none",
        "DD_DOGSTATSD_URL": f"unix://{tmp_path}/none",
        # New Relic then instruments, but has no collector.
        "NEW_RELIC_DEVELOPER_MODE": "true",
    }
    ran = run_program([sys.executable, "-c", AGENTS[agent] + PROGRAM, server.url, key], env=environment)
    assert ran.returncode == 0, ran.stderr
