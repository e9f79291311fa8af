"""The rows and the columns of the table in `test_contract.py`."""
