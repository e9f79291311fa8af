"""Threads, greenlets and tasks: background jobs, forks and the exit of the process."""
