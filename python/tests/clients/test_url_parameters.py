"""The parameters that redis-py and valkey-py accept in a URL."""

from __future__ import annotations

import pytest
import redis.connection
import valkey._parsers.url_parser

from redismutex import MutexConfigError, RedisMutex
from support.servers import Server

PARSED = {*redis.connection.URL_QUERY_ARGUMENT_PARSERS, *valkey._parsers.url_parser.URL_QUERY_ARGUMENT_PARSERS}
# The clients pass these on as text, to their connections or their cluster client.
UNPARSED = {
    "cache_allow_list", "cache_deny_list", "cache_enabled", "cache_max_size", "cache_policy", "cache_ttl",
    "cluster_error_retry_attempts", "connection_error_retry_attempts", "dynamic_startup_nodes",
    "load_balancing_strategy", "read_from_replicas", "reinitialize_steps", "require_full_coverage",
    "topology_refresh_min_interval",
}  # fmt: skip


@pytest.mark.parametrize("name", sorted(name for name in PARSED | UNPARSED if not name.startswith("ssl_")))
def test_parameter_of_a_client_is_accepted(server: Server, key: str, name: str) -> None:
    assert RedisMutex(f"{server.url}&{name}=1").holder(key) is None


@pytest.mark.parametrize("name", ["ssl_min_version", "ssl_include_verify_flags", "ssl_validate_ocsp"])
def test_parameter_that_tightens_tls_is_not_ignored(server: Server, key: str, name: str) -> None:
    with pytest.raises(MutexConfigError, match="unknown"):
        RedisMutex(f"rediss://127.0.0.1:{server.port}?{name}=1").holder(key)
