"""The habits of SQLAlchemy's `transaction_lock`."""

from __future__ import annotations

from habits.cell import (
    AWAIT_IT,
    KEEP_THE_GUARD,
    LATER_WORK,
    Cell,
)
from habits.preludes import SQLALCHEMY

REMEDY = f"{AWAIT_IT}|needs a Session"

CELLS = [
    Cell(
        "sqlalchemy: bare call",
        """
        with Session.begin() as session:
            transaction_lock(session, mutex, KEY)
            work()
        """,
        setup=SQLALCHEMY,
    ),
    Cell(
        "sqlalchemy: if call",
        """
        with Session.begin() as session:
            if transaction_lock(session, RedisMutex(URL, **PATIENT), KEY):
                work()
        """,
        setup=SQLALCHEMY,
    ),
    Cell(
        "sqlalchemy: with",
        """
        with Session() as session, transaction_lock(session, mutex, KEY):
            work()
        """,
        REMEDY,
        setup=SQLALCHEMY,
    ),
    Cell(
        "sqlalchemy: temporary session",
        """
        transaction_lock(Session(), mutex, KEY)
        gc.collect()
        work()
        """,
        KEEP_THE_GUARD,
        setup=SQLALCHEMY,
    ),
    Cell(
        "sqlalchemy: commit in the middle",
        """
        session = Session()
        transaction_lock(session, mutex, KEY)
        session.commit()
        work()
        """,
        REMEDY,
        limit=LATER_WORK,
        setup=SQLALCHEMY,
    ),
    Cell(
        "sqlalchemy: sessionmaker",
        """
        transaction_lock(Session, mutex, KEY)
        work()
        """,
        REMEDY,
        setup=SQLALCHEMY,
    ),
    Cell(
        "sqlalchemy: no await",
        """
        async def main():
            from sqlalchemy.ext.asyncio import AsyncSession
            session = AsyncSession()
            transaction_lock(session, amutex, KEY)
            await awork()
        asyncio.run(main())
        """,
        REMEDY,
        setup=SQLALCHEMY,
    ),
]
