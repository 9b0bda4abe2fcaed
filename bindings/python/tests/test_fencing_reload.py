"""After a guard, a SQLAlchemy session shows the previous holder's writes or warns, and keeps its pending changes."""

from __future__ import annotations

import asyncio
import warnings
from collections.abc import Iterator
from typing import Any

import pytest
from fences import Database, FakeTicket
from sqlalchemy import JSON, ForeignKey, create_engine, event, inspect, literal, select
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.ext.mutable import MutableDict
from sqlalchemy.orm import (
    DeclarativeBase,
    Mapped,
    Session,
    mapped_column,
    query_expression,
    relationship,
    with_expression,
)
from ticketing import TicketWarning
from ticketing.fencing.sqlalchemy import guard, guard_async

TICKET = FakeTicket(7)


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"
    id: Mapped[int] = mapped_column(primary_key=True)
    pieces: Mapped[int] = mapped_column(default=5)
    weight: Mapped[int | None] = mapped_column(deferred=True)
    tags: Mapped[dict[str, int]] = mapped_column(MutableDict.as_mutable(JSON()), default=dict)
    score: Mapped[int] = query_expression()
    parts: Mapped[list[Part]] = relationship(cascade="all", back_populates="item")


class Lamp(Item):
    __tablename__ = "lamp"
    id: Mapped[int] = mapped_column(ForeignKey("item.id"), primary_key=True)
    watts: Mapped[int]


class Part(Base):
    __tablename__ = "part"
    maker: Mapped[int] = mapped_column(primary_key=True)
    number: Mapped[int] = mapped_column(primary_key=True)
    price: Mapped[int]
    item_id: Mapped[int] = mapped_column(ForeignKey("item.id"))
    item: Mapped[Item] = relationship(back_populates="parts")


@pytest.fixture
def session(database: Database) -> Iterator[Session]:
    engine = create_engine(database.sqlalchemy, **({"isolation_level": "READ COMMITTED"} if database.name == "mysql" else {}))
    Base.metadata.create_all(engine)
    with Session(engine, expire_on_commit=False) as session:
        session.add_all([Item(id=1, parts=[Part(maker=1, number=1, price=1)]), Lamp(id=2, watts=40)])
        session.commit()
        session.expunge_all()
        yield session
    engine.dispose()


def test_only_loaded_columns_are_reloaded(session: Session, database: Database) -> None:
    item = session.scalars(select(Item).filter_by(id=1).options(with_expression(Item.score, literal(3)))).one()
    lamp, part = session.get_one(Lamp, 2), session.get_one(Part, (1, 1))
    database.run("UPDATE item SET pieces = 4", "UPDATE lamp SET watts = 60", "UPDATE part SET price = 2")
    guard(session, TICKET)
    assert inspect(item).unloaded == {"weight", "parts"}
    assert (item.pieces, item.score, lamp.pieces, lamp.watts, part.price) == (4, 3, 4, 60, 2)


def test_pending_changes_are_neither_flushed_nor_dropped(session: Session, database: Database) -> None:
    item, lamp = session.get_one(Item, 1), session.get_one(Lamp, 2)
    tags = item.tags
    session.delete(lamp)
    with session.no_autoflush:
        item.parts[0].price = 9
    session.add(Item(id=3))
    database.run("UPDATE item SET pieces = 4")
    with pytest.warns(TicketWarning, match="a modified Part, the loaded relationship Item.parts"):
        guard(session, TICKET)
    assert (item.pieces, len(session.new), len(session.dirty), len(session.deleted)) == (4, 1, 1, 1)
    tags["sale"] = 1
    session.commit()
    session.expire_all()
    assert (item.parts[0].price, item.tags, set(session.scalars(select(Item.id)))) == (9, {"sale": 1}, {1, 3})


@pytest.mark.parametrize(("write", "stale"), [("DELETE FROM part", "a deleted Part"), ("UPDATE part SET item_id = 2", "Part.item")])
def test_stale_object_warns_and_stays_readable(session: Session, database: Database, write: str, stale: str) -> None:
    part = session.get_one(Part, (1, 1))
    assert part.item.id == 1
    database.run(write)
    with pytest.warns(TicketWarning, match=stale):
        guard(session, TICKET)
    assert part.price == 1


def test_call_site_warns_once(session: Session) -> None:
    session.get_one(Item, 1).pieces = 0
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("default")
        for token in range(3):
            guard(session, FakeTicket(token))
    assert [it.filename for it in caught] == [__file__]


def test_batch_job_reads_its_objects_once_per_token(session: Session) -> None:
    session.add_all(Item(id=number) for number in range(3, 401))
    session.commit()
    session.expunge_all()
    items = session.scalars(select(Item)).all()
    queries: list[Any] = []
    event.listen(session, "do_orm_execute", queries.append)
    for token in (1, 2):
        for item in items[:5]:
            guard(session, FakeTicket(token))
            item.pieces -= 1
            session.commit()
        assert len(queries) == 2 * token


@pytest.mark.parametrize("end", ["rollback", "close"])
def test_uncommitted_guard_does_not_count(session: Session, database: Database, end: str) -> None:
    guard(session, TICKET)
    session.begin_nested().commit()
    getattr(session, end)()
    item = session.get_one(Item, 1)
    database.run("UPDATE item SET pieces = 4")
    guard(session, TICKET)
    assert item.pieces == 4


def test_object_that_is_attached_later_is_reloaded(session: Session, database: Database) -> None:
    item = session.get_one(Item, 1)
    session.close()
    database.run("UPDATE item SET pieces = 4")
    guard(session, TICKET)
    session.commit()
    session.add(item)
    guard(session, TICKET)
    assert item.pieces == 4


@pytest.mark.parametrize("bare", ["mysql"], indirect=True)
def test_old_snapshot_warns(session: Session) -> None:
    session.connection(execution_options={"isolation_level": "REPEATABLE READ"})
    _item = session.get_one(Item, 1)
    with pytest.warns(TicketWarning, match="snapshot"):
        guard(session, TICKET)


@pytest.mark.parametrize("bare", ["postgresql"], indirect=True)
@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
@pytest.mark.usefixtures("session")
def test_async_session_needs_no_lazy_load(database: Database, driver: str) -> None:
    async def main() -> None:
        engine = create_async_engine(database.sqlalchemy.replace("psycopg", driver))
        async with AsyncSession(engine) as session:
            item, part = await session.get_one(Item, 1), await session.get_one(Part, (1, 1))
            database.run("UPDATE item SET pieces = 4", "DELETE FROM part")
            with pytest.warns(TicketWarning, match="a deleted Part") as caught:
                await guard_async(session, TICKET)
            assert (item.pieces, part.price, caught[0].filename) == (4, 1, __file__)
        await engine.dispose()

    asyncio.run(main())
