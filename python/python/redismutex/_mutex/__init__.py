"""What both mutexes share: their base class, and the inner object that their helpers take."""
