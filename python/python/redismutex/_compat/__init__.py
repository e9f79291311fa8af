"""The API of 1.0.0, in which the mutex object itself holds the lock: `acquire_lock`, `key`."""
