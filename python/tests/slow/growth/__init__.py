"""The check of growth: each kind of call is repeated, and what it leaves behind must level off.

Each call is repeated on each transport, with a new key, client, timeout or database, and with a
busy or denied lock. Two more rows make a queue and a database ten times as large.
"""
