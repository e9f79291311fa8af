"""The base class of both mutexes, and the guards of the asyncio mutex."""
