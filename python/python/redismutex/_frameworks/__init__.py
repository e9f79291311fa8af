"""Support for the decorators and for the Celery, Django and APScheduler integrations."""
