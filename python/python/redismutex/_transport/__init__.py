"""Carries lock requests to the server: over a native connection, or through the user's client."""
