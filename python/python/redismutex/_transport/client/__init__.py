"""The client transport: runs the core's state machines over the user's redis-py client."""
