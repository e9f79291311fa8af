"""Inspects a redis-py or valkey-py client: its server, key names, wrappers and patches."""
