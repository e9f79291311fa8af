"""The messages of ordinary incidents, which `snapshot.txt` shows."""
