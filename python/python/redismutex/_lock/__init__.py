"""The logic of `Lock`, which stands in for that of redis-py."""
