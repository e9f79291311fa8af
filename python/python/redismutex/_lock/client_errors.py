"""Makes the errors of a `Lock` those of its client's library too."""

from __future__ import annotations

from ..errors import MutexConfigError, MutexUnavailableError, _add_timeout_error, _refused


def translate(error: BaseException) -> None:
    """Makes `error`, which the caller is about to raise again, an error of the client's library too."""
    if isinstance(error, MutexConfigError):
        refused = _refused(str(error), error.key, error._code)
        raise refused.with_traceback(error.__traceback__) from error.__cause__
    if isinstance(error, MutexUnavailableError):
        _add_timeout_error(error)
