"""The boundary to redis-py and valkey-py. The rest of the package imports only this module.

`read_client` reads a client's class and settings, and yields `Native` or `UseClient`. The other
names answer what cannot be read once: what a proxy refers to now, or whether a test has patched a
class since.
"""

from .credentials import CredentialsCallback
from .kinds import describe, is_async_client, is_client
from .library import errors_of, library_of
from .overrides import is_mocked
from .patches import patch_state
from .patience import LOCK_REPLY_TIMEOUT_SECONDS, patience_of
from .places import known_servers, lock_place, wait_place
from .pools import may_be_open, owner_of, pool_of
from .profiles import profile_for_commands
from .proxies import depends_on_context, unwrap
from .reading import Native, UseClient, read_client, read_proxied_client
from .snapshot import ClientSnapshot
from .tls_verdict import TlsVerdict, has_fallen_back
from .topology import is_cluster
from .traits import ClientTraits, forwarded_client
from .wrappers import is_defined_in, is_mock

__all__ = [
    "LOCK_REPLY_TIMEOUT_SECONDS",
    "ClientSnapshot",
    "ClientTraits",
    "CredentialsCallback",
    "Native",
    "TlsVerdict",
    "UseClient",
    "depends_on_context",
    "describe",
    "errors_of",
    "forwarded_client",
    "has_fallen_back",
    "is_async_client",
    "is_client",
    "is_cluster",
    "is_defined_in",
    "is_mock",
    "is_mocked",
    "known_servers",
    "library_of",
    "lock_place",
    "may_be_open",
    "owner_of",
    "patch_state",
    "patience_of",
    "pool_of",
    "profile_for_commands",
    "read_client",
    "read_proxied_client",
    "unwrap",
    "wait_place",
]
