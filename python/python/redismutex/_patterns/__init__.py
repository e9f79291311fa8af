"""What both mutexes share of leaders, repeating jobs and single flight."""
