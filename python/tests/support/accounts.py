"""The table of the SQLAlchemy tests."""

from sqlalchemy import Column, Integer
from sqlalchemy.orm import declarative_base


class Account(declarative_base()):
    __tablename__ = "account"
    id = Column(Integer, primary_key=True)
    balance = Column(Integer)


def create_account(database):
    # The constraint is deferred, so that a test can make COMMIT fail or wait.
    database.execute("CREATE TABLE account (id int PRIMARY KEY, balance int UNIQUE INITIALLY DEFERRED)")
    database.execute("INSERT INTO account VALUES (1, 0)")


def balance(database):
    return database.execute("SELECT balance FROM account WHERE id = 1")[0][0]


def engine_url(database, driver="psycopg"):
    return database.url.replace("://", f"+{driver}://")
