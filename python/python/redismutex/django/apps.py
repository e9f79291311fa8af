"""The Django app that provides the `with_redismutex` management command."""

from django.apps.config import AppConfig


class RedisMutexConfig(AppConfig):  # type: ignore[misc]
    name = "redismutex.django"
    # The default label would be "django".
    label = "redismutex"
    verbose_name = "redismutex"
