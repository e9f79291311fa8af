"""The lease of a lock whose code names none."""

from __future__ import annotations

from typing import NamedTuple, Optional

from .. import _core
from .defaults import UnsetFloat, UnsetInt, is_unset
from .values import Seconds

# The default lease of a renewed lock, and so the longest time that a killed process blocks others.
_RENEWED_SECONDS = 30.0


class LeaseDefaults(NamedTuple):
    """What a mutex's server settings say about its default lease. They stay out of `Options`, so
    that neither a pickle nor `mutex.redis = other_url` takes a URL's value for the user's own."""

    url_expiry: Optional[float] = None
    longest_lease: Optional[float] = None
    #: False for a client that a renewal would disturb, such as a mock.
    renews: bool = True

    @classmethod
    def of(cls, urls: list[str], longest_lease: Optional[float] = None) -> LeaseDefaults:
        """`longest_lease` is the setting in code, which overrides that of the `urls`."""
        url_expiry, url_longest_lease = _core.url_leases(urls)
        return cls(url_expiry, longest_lease or url_longest_lease)

    def named(self, expiry: Seconds) -> Seconds:
        """The setting `expiry`, as if the URL's value were written where the code has none."""
        if self.url_expiry is not None and is_unset(expiry):
            return self.url_expiry
        return expiry

    def renews_unasked(self, expiry: Seconds) -> bool:
        """Whether a lock with the setting `expiry` is renewed if `renew` is unset. An `expiry` in the
        code is a limit, whereas that of a URL only sets the length of the lease."""
        return self.renews and is_unset(expiry)

    def lease(self, expiry: Seconds) -> Seconds:
        """The lease for the setting `expiry`. Only a mutex's own default is capped."""
        expiry = self.named(expiry)
        if isinstance(expiry, UnsetInt) and self.longest_lease is not None:
            return min(expiry, self.longest_lease)
        return expiry


def renewed_expiry(longest_lease: Optional[float] = None) -> UnsetFloat:
    """The default `expiry` of a renewed lock. Its class lets a URL's `expiry` replace it."""
    return UnsetFloat(min(_RENEWED_SECONDS, longest_lease or _RENEWED_SECONDS))
