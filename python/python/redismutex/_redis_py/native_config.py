"""Translates the settings of a client without overrides into those of a native connection.

A client with an unknown setting is unsupported: a guess might reach another server, and therefore
another lock.
"""

from __future__ import annotations

import os
from typing import Any, Optional, Union
from urllib.parse import quote

from .._origins import qualified_name
from .._settings.server import SecretStr, server_at
from .._types import ServerConfig
from . import credentials, reasons, topology
from .login import LoginEncoding
from .mistakes import LOCK_SETTINGS
from .pools import pool_class
from .reasons import UnsupportedClient
from .tls import TLS_SETTINGS, checks_names, set_tls

_TCP = {f"{family}.connection.Connection" for family in topology.FAMILIES}
_UNIX = {f"{family}.connection.UnixDomainSocketConnection" for family in topology.FAMILIES}
_POOLS = {
    f"{family}.connection.{pool}"
    for family in topology.FAMILIES
    for pool in ("ConnectionPool", "BlockingConnectionPool")
}
# Settings for sockets, replies and retries, which affect neither the address nor the login.
NEUTRAL_SETTINGS = {
    "socket_timeout", "socket_connect_timeout", "socket_read_size", "socket_keepalive",
    "socket_keepalive_options", "socket_type", "encoding", "encoding_errors", "decode_responses",
    "retry", "retry_on_timeout", "retry_on_error", "health_check_interval", "client_name", "lib_name",
    "lib_version", "driver_info", "protocol", "legacy_responses", "max_connections", "himport_registry",
    "event_dispatcher", "maint_notifications_config", "maint_notifications_pool_handler",
    "maintenance_state", "maintenance_notification_hash", "orig_host_address", "orig_socket_timeout",
    "orig_socket_connect_timeout", "oss_cluster_maint_notifications_handler", "single_connection_client",
    "parser_class",
    "cache_enabled", "cache_max_size", "cache_ttl", "cache_policy", "cache_deny_list", "cache_allow_list",
}  # fmt: skip
_ENDPOINT_SETTINGS = {"host", "port", "path", "db", "username", "password", "credential_provider"}


def from_settings(client: Any) -> Union[ServerConfig, UnsupportedClient]:
    if topology.is_cluster(client):
        return _from_endpoint(topology.from_cluster(client), topology.cluster_class(client).__module__)
    pool = client.connection_pool
    endpoint = topology.from_sentinels(pool, NEUTRAL_SETTINGS | TLS_SETTINGS)
    return _from_pool(pool) if endpoint is None else _from_endpoint(endpoint, pool_class(pool).__module__)


def _from_pool(pool: Any) -> Union[ServerConfig, UnsupportedClient]:
    kind = pool_class(pool)
    if qualified_name(kind) not in _POOLS:
        return UnsupportedClient(f"its connection pool is a {qualified_name(type(pool))}")
    name = qualified_name(pool.connection_class)
    kwargs = pool.connection_kwargs
    if name not in _TCP | _UNIX | topology.TLS_CONNECTIONS:
        return UnsupportedClient(f"its connections are {name}")
    parser = kwargs.get("parser_class")
    if parser is not None and parser.__module__.split(".")[0] != name.split(".")[0]:
        return UnsupportedClient(f"its replies are read by {qualified_name(parser)}")
    if getattr(kwargs.get("maintenance_state"), "name", None) == "MOVING" and kwargs.get("orig_host_address"):
        # redis-py replaces these two until the server's `MOVING` notice expires.
        kwargs = {
            **kwargs,
            "host": kwargs["orig_host_address"],
            "socket_timeout": kwargs.get("orig_socket_timeout"),
        }
    database = int(kwargs.get("db") or 0)
    if name in _UNIX:
        path = kwargs.get("path", "")
        path = os.fsdecode(path) if isinstance(path, bytes) else str(path)
        if reason := _reason_against_socket(path):
            return UnsupportedClient(reason)
        url = f"+unix://{quote(path)}?db={database}"
    else:
        url = f"://{topology.host_port(kwargs.get('host'), kwargs.get('port'))}/{database}"
    return _from_endpoint(topology.Endpoint(url, kwargs, name in topology.TLS_CONNECTIONS), kind.__module__)


def _reason_against_socket(path: str) -> Optional[str]:
    """Why no URL can name the Unix socket at `path`, if that is so."""
    if path.startswith("\0"):
        return reasons.with_remedy("its socket is in the abstract namespace", "use a socket with a path")
    if not path.startswith("/"):
        # The client resolves it at each connection, so after a `chdir` we might reach another
        # server.
        return reasons.with_remedy("its socket's path is not absolute", "give the absolute path")
    try:
        path.encode()
    except UnicodeError:
        return reasons.with_remedy("its socket's path is not UTF-8", "rename the socket")
    return None


def _from_endpoint(endpoint: Union[topology.Endpoint, str], module: str) -> Union[ServerConfig, UnsupportedClient]:
    if isinstance(endpoint, str):
        return UnsupportedClient(endpoint)
    known = NEUTRAL_SETTINGS | _ENDPOINT_SETTINGS | (TLS_SETTINGS if endpoint.encrypted else set())
    # A falsy value (`None`, `False`, 0) means that the option is unused, so it is ignored.
    unsupported = sorted(key for key, value in endpoint.settings.items() if key not in known and value)
    if unsupported:
        lock_settings = tuple(name for name in unsupported if name in LOCK_SETTINGS)
        return UnsupportedClient(reasons.given(unsupported), lock_settings)
    if credentials.is_unusable(endpoint.settings.get("credential_provider"), module):
        remedy = "give the credential provider a blocking get_credentials"
        return UnsupportedClient(reasons.with_remedy("its credentials have to be awaited", remedy))
    server = server_at(("rediss" if endpoint.encrypted else "redis") + endpoint.url)
    server["address_remap"] = endpoint.address_remap
    server["startup_nodes"] = endpoint.startup_nodes
    timeout = endpoint.settings.get("socket_timeout")
    server["socket_timeout"] = float(timeout) if isinstance(timeout, (int, float)) else None
    try:
        _set_login(server, endpoint.settings, LoginEncoding.of(module, endpoint.settings))
    except UnicodeError:
        return UnsupportedClient("its user or password is not UTF-8")
    copies = []
    for settings in (*([endpoint.settings] if endpoint.encrypted else []), *endpoint.sentinel_tls):
        copies.append(server.copy())
        if reason := set_tls(copies[-1], {"ssl_check_hostname": checks_names(module), **settings}):
            return UnsupportedClient(reason)
        # A native connection has one set of TLS settings for all servers.
        if copies[-1] != copies[0]:
            return UnsupportedClient("its Sentinels and its primary have different TLS settings")
    return copies[0] if copies else server


def _set_login(server: ServerConfig, kwargs: dict[str, Any], encoding: LoginEncoding) -> None:
    username, password = encoding.login(kwargs)
    # A username without a password still selects that user instead of `default`.
    server["username"] = username
    server["password"] = SecretStr(password or "") if username or password else None
    if kwargs.get("credential_provider") is not None:
        server["credentials"] = credentials.CredentialsCallback(kwargs["credential_provider"], encoding)
