"""Every guard: blocking and asyncio, of one key, of several keys, and of a run of `once`."""
