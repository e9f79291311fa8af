"""The programs of the table. `habits.preludes` defines the names that they use."""
