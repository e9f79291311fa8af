"""What `redismutex.Lock` and `redismutex.aio.Lock` share."""
