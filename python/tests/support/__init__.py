"""What several test files share, by subject. Tests import from here, never from each other or from
conftest.py."""
