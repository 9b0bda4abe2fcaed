"""After a guard, a SQLAlchemy session shows the previous holder's writes and keeps its pending changes, or the guard raises."""

import asyncio
import contextlib
import pickle
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import pytest
from fences import Database, FakeTicket
from sqlalchemy import (
    JSON,
    Column,
    ForeignKey,
    PickleType,
    Table,
    TypeDecorator,
    create_engine,
    event,
    inspect,
    literal,
    select,
)
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.ext.mutable import MutableDict
from sqlalchemy.orm import (
    DeclarativeBase,
    Mapped,
    Session,
    attribute_keyed_dict,
    composite,
    defer,
    joinedload,
    load_only,
    mapped_column,
    query_expression,
    registry,
    relationship,
    with_expression,
    with_loader_criteria,
)
from ticketing import TicketWarning
from ticketing.fencing import UnusableFence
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


class Account(Base):
    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int] = mapped_column(default=5)
    version: Mapped[int] = mapped_column("revision")
    __mapper_args__ = {"version_id_col": version}


class Document(Base):
    __tablename__ = "document"
    id: Mapped[int] = mapped_column(primary_key=True)
    views: Mapped[int] = mapped_column(default=0)
    plain: Mapped[Any] = mapped_column(JSON, default=dict)
    array: Mapped[Any] = mapped_column(JSON, default=lambda: [{}])
    tracked: Mapped[Any] = mapped_column(MutableDict.as_mutable(JSON()), default=lambda: {"nested": {}})
    pickled: Mapped[Any] = mapped_column(PickleType, default=lambda: SimpleNamespace(nested={}))


@dataclass
class Price:
    cents: int | None


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int | None] = mapped_column()
    price: Mapped[Price] = composite("cents")
    receipt: Mapped[Any] = mapped_column(JSON(none_as_null=True), nullable=True)
    note: Mapped[int | None] = mapped_column(deferred=True)
    item_id: Mapped[int | None] = mapped_column(ForeignKey("item.id"))
    item: Mapped[Item | None] = relationship()


class Node(Base):
    __tablename__ = "node"
    id: Mapped[int] = mapped_column(primary_key=True)
    parent_id: Mapped[int | None] = mapped_column(ForeignKey("node.id"))
    children: Mapped[set[Node]] = relationship()
    only_child: Mapped[Node | None] = relationship(viewonly=True, uselist=False)
    items: Mapped[dict[int, Item]] = relationship(secondary="link", collection_class=attribute_keyed_dict("id"))


Table("link", Base.metadata, Column("node_id", ForeignKey("node.id")), Column("item_id", ForeignKey("item.id")))


class Settings(TypeDecorator[Any]):
    impl = JSON
    cache_ok = True


class Line(Base):
    __tablename__ = "line"
    id: Mapped[int] = mapped_column(primary_key=True)
    settings: Mapped[Any] = mapped_column(Settings, nullable=True)
    ordered: Mapped[list[Entry]] = relationship(order_by="Entry.position.desc()")
    keyed: Mapped[dict[int, Entry]] = relationship(collection_class=attribute_keyed_dict("position"), viewonly=True)
    latest: Mapped[Entry | None] = relationship(order_by="Entry.id.desc()", uselist=False, viewonly=True)


class Entry(Base):
    __tablename__ = "entry"
    id: Mapped[int] = mapped_column(primary_key=True)
    line_id: Mapped[int] = mapped_column(ForeignKey("line.id"))
    position: Mapped[int]
    views: Mapped[int]


class Opaque:
    """Has no equality of its own."""


def rejects(attribute: str, is_stale: bool = True) -> contextlib.AbstractContextManager[object]:
    return pytest.raises(UnusableFence, match=f"{attribute}.*new session inside the lock") if is_stale else contextlib.nullcontext()


@pytest.fixture
def session(database: Database) -> Iterator[Session]:
    engine = create_engine(database.sqlalchemy, **({"isolation_level": "READ COMMITTED"} if database.name == "mysql" else {}))
    Base.metadata.create_all(engine)
    with Session(engine, expire_on_commit=False) as session:
        session.add_all([Item(id=1, parts=[Part(maker=1, number=1, price=1)]), Lamp(id=2, watts=40), Account(id=1), Document(id=1)])
        session.commit()
        session.expunge_all()
        yield session
    engine.dispose()


def test_only_loaded_columns_are_reloaded(session: Session, database: Database) -> None:
    item = session.scalars(select(Item).filter_by(id=1).options(with_expression(Item.score, literal(3)))).one()
    lamp, part = session.get_one(Lamp, 2), session.get_one(Part, (1, 1))
    database.run("UPDATE item SET pieces = 4", "UPDATE lamp SET watts = 60", "UPDATE part SET price = 2")
    with pytest.warns(TicketWarning, match="reload the computed attribute Item.score, which"):
        guard(session, TICKET)
    assert inspect(item).unloaded == {"weight", "parts"}
    assert (item.pieces, item.score, lamp.pieces, lamp.watts, part.price) == (4, 3, 4, 60, 2)


STATES = ["created", "read", "merged", "pickled", "loaded", "expired", "partly expired", "deferred", "load_only"]


def order_in(state: str, session: Session, **values: Any) -> Order:
    """Returns a committed order whose attributes are in that state."""
    order = Order(id=1, **values)
    session.add(order)
    session.commit()
    if state == "read":
        _ = order.cents, order.price, order.receipt, order.note, order.item_id
    elif state.endswith("expired"):
        session.expire(order, ["id", "cents", "item_id"] if state == "partly expired" else None)
    elif state != "created":
        session.expunge_all()
        if state == "merged":
            order = session.merge(order, load=False)
        elif state == "pickled":
            session.add(order := pickle.loads(pickle.dumps(order)))
        else:
            options = {"loaded": [], "deferred": [defer(Order.item_id)], "load_only": [load_only(Order.id)]}[state]
            order = session.get_one(Order, 1, options=[*options, *([joinedload(Order.item)] if values else [])])
    session.commit()
    return order


@pytest.mark.parametrize("state", STATES)
def test_column_is_current_in_every_state(session: Session, database: Database, state: str) -> None:
    order = order_in(state, session)
    database.run("UPDATE orders SET cents = 3, receipt = '[4]', note = 5, item_id = 2")
    guard(session, TICKET)
    assert not session.dirty
    if state in ("expired", "deferred", "load_only"):
        assert "item_id" in inspect(order).unloaded
    assert (order.price, order.cents, order.receipt, order.note, order.item and order.item.id) == (Price(3), 3, [4], 5, 2)


@pytest.mark.parametrize("bare", ["sqlite"], indirect=True)
@pytest.mark.parametrize(("old", "new"), [(1, 1), (1, 2), (1, None), (None, 1), (None, None)])
@pytest.mark.parametrize("state", ["created", "loaded", "partly expired", "deferred", "load_only", "refreshed"])
def test_reference_raises_if_it_is_stale(session: Session, database: Database, state: str, old: int | None, new: int | None) -> None:
    order = order_in("loaded" if state == "refreshed" else state, session, item=old and session.get_one(Item, old))
    database.run(f"UPDATE orders SET item_id = {new or 'NULL'}")
    if state == "refreshed":
        session.refresh(order, ["item_id"])
    with rejects("Order.item", old != new):
        guard(session, TICKET)


def test_pending_changes_are_neither_flushed_nor_dropped(session: Session, database: Database) -> None:
    item, lamp = session.get_one(Item, 1), session.get_one(Lamp, 2)
    tags = item.tags
    session.delete(lamp)
    with session.no_autoflush:
        item.parts[0].price = 9
    session.add(Item(id=3))
    database.run("UPDATE item SET pieces = 4")
    with pytest.warns(TicketWarning, match="reload a modified Part, which"):
        guard(session, TICKET)
    assert (item.pieces, len(session.new), len(session.dirty), len(session.deleted)) == (4, 1, 1, 1)
    tags["sale"] = 1
    session.commit()
    session.expire_all()
    assert (item.parts[0].price, item.tags, set(session.scalars(select(Item.id)))) == (9, {"sale": 1}, {1, 3})


WRITES = {
    "a deleted Document": "DELETE FROM document",
    "Document.plain": """UPDATE document SET plain = '{"new": 1}'""",
    "Document.tracked": """UPDATE document SET tracked = '{"new": 1}'""",
    "Item.parts": "INSERT INTO part VALUES (1, 2, 1, 1)",
    "Lamp.parts": "INSERT INTO part VALUES (1, 2, 1, 2)",
    "Part.item": "UPDATE part SET item_id = 2",
    "Node.children": "UPDATE node SET parent_id = NULL",
    "Node.only_child": "UPDATE node SET parent_id = 2 WHERE id = 1",
    "Node.items": "UPDATE link SET item_id = 2",
    "Account.version": "UPDATE account SET balance = 50, revision = 2",
}


@pytest.mark.parametrize("attribute", [None, *WRITES])
def test_stale_data_that_cannot_be_reloaded_raises(session: Session, database: Database, attribute: str | None) -> None:
    database.run("INSERT INTO node VALUES (1, NULL), (2, 1)", "INSERT INTO link VALUES (1, 1)")
    objects: list[Any] = [it for kind in (Document, Lamp, Item, Part, Node, Account) for it in session.scalars(select(kind))]
    for it in objects:
        for name in inspect(it).mapper.relationships.keys():  # noqa: SIM118 (iteration yields the values)
            getattr(it, name)
    unloaded = [inspect(it).unloaded for it in objects]
    if attribute is None:
        guard(session, TICKET)
        assert [inspect(it).unloaded for it in objects] == unloaded
        return
    database.run(WRITES[attribute])
    with rejects(attribute):
        guard(session, TICKET)
    assert not session.in_transaction() and database.query("SELECT count(*) FROM ticketing_fence") == (0,)
    guard(session, TICKET)


EDITS: dict[str, Any] = {
    "Document.plain": lambda document, _: document.plain.update(paid=True),
    "Document.array": lambda document, _: document.array[0].update(paid=True),
    "Document.tracked": lambda document, _: document.tracked.update(paid=True),
    "Document.pickled": lambda document, _: document.pickled.nested.update(paid=True),
    "Item.parts": lambda _, item: item.parts.append(Part(maker=1, number=2, price=1)),
}


@pytest.mark.parametrize("attribute", EDITS)
def test_edit_in_place_before_the_guard_raises(session: Session, attribute: str) -> None:
    document, item = session.get_one(Document, 1), session.get_one(Item, 1)
    EDITS[attribute](document, item)
    with rejects(attribute):
        guard(session, TICKET)


@pytest.mark.parametrize(("column", "value"), [("views", "1"), ("plain", "'[1]'"), (None, None)])
def test_assignment_raises_only_if_the_object_was_stale(session: Session, database: Database, column: str | None, value: str) -> None:
    document, part, lamp = session.get_one(Document, 1), session.get_one(Part, (1, 1)), session.get_one(Lamp, 2)
    assert part.item.id == 1
    document.views, document.plain, part.item = 7, {"paid": True}, lamp
    if column:
        database.run(f"UPDATE document SET {column} = {value}")
    with rejects(f"Document.{column}") if column else pytest.warns(TicketWarning, match="a modified Document"):
        guard(session, TICKET)


def test_own_committed_values_are_equal_in_their_stored_form(session: Session) -> None:
    document = session.get_one(Document, 1)
    document.plain, document.pickled = {7: (1, 2)}, Opaque()
    session.add(line := Line(id=1, settings={7: (1, 2)}))
    session.commit()
    guard(session, TICKET)
    assert line.settings == {7: (1, 2)}


@pytest.mark.filterwarnings("ignore:Multiple rows returned with uselist=False")
@pytest.mark.parametrize(
    ("attribute", "write", "is_stale"),
    [
        ("ordered", "UPDATE entry SET position = 3 - position", True),
        ("keyed", "UPDATE entry SET position = 3 - position", True),
        ("latest", "INSERT INTO entry VALUES (3, 1, 3, 0)", True),
        *((attribute, "UPDATE entry SET views = 1", False) for attribute in ("ordered", "keyed", "latest")),
    ],
)
def test_order_of_a_relationship_counts(session: Session, database: Database, attribute: str, write: str, is_stale: bool) -> None:
    database.run("INSERT INTO line VALUES (1, NULL)", "INSERT INTO entry VALUES (1, 1, 1, 0), (2, 1, 2, 0)")
    line = session.get_one(Line, 1)
    getattr(line, attribute)
    database.run(write)
    with rejects(f"Line.{attribute}", is_stale):
        guard(session, TICKET)


@pytest.mark.filterwarnings("ignore::ticketing.TicketWarning")
def test_row_that_loader_criteria_hide_is_not_stale(session: Session) -> None:
    item = session.get_one(Item, 1)
    assert item.parts

    @event.listens_for(session, "do_orm_execute")
    def hide_items(state: Any) -> None:
        if not state.is_column_load:
            state.statement = state.statement.options(with_loader_criteria(Item, lambda cls: cls.id != 1, include_aliases=True))

    guard(session, TICKET)


def test_object_of_another_schema_or_shard_is_not_reloaded(session: Session, database: Database) -> None:
    item = session.scalars(select(Item).filter_by(id=1).execution_options(identity_token="tenant")).one()
    database.run("UPDATE item SET pieces = 4")
    with pytest.warns(TicketWarning, match="identity token"):
        guard(session, TICKET)
    assert item.pieces == 5


@pytest.mark.parametrize("bare", ["sqlite"], indirect=True)
@pytest.mark.parametrize("commits", [False, True])
@pytest.mark.parametrize("level", ["statement", "call", "get", "query", "connection"])
def test_object_is_never_reloaded_from_another_schema(session: Session, level: str, commits: bool) -> None:
    options = {"schema_translate_map": {None: "tenant"}}
    with session.get_bind().engine.connect() as connection, Session(connection, expire_on_commit=False) as own:
        for sql in ("ATTACH ':memory:' AS tenant", "CREATE TABLE tenant.part AS SELECT * FROM part", "UPDATE tenant.part SET price = 8"):
            connection.exec_driver_sql(sql)
        connection.commit()
        loaders: dict[str, Any] = {
            "statement": lambda: own.scalar(select(Part).execution_options(**options)),
            "call": lambda: own.scalar(select(Part), execution_options=options),
            "get": lambda: own.get(Part, (1, 1), execution_options=options),
            "query": lambda: own.query(Part).execution_options(**options).one(),
            "connection": lambda: own.get(Part, (1, 1)),
        }
        if level == "connection":
            connection.execution_options(**options)
        part = loaders[level]()
        connection.exec_driver_sql("UPDATE tenant.part SET price = 9")
        if commits:
            own.commit()
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            guard(own, TICKET)
        assert (part.price, ["schema_translate_map" in str(it.message) for it in caught]) == ((9, []) if level == "connection" else (8, [True]))

    # Other sessions are still reloaded, without a warning.
    _part = session.get_one(Part, (1, 1))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        guard(session, TICKET)


@pytest.mark.parametrize("bare", ["sqlite"], indirect=True)
def test_schema_of_an_earlier_transaction_counts_until_the_session_is_empty(session: Session, database: Database) -> None:
    session.connection(execution_options={"schema_translate_map": {None: "main"}})
    part = session.get_one(Part, (1, 1))
    session.commit()
    with pytest.warns(TicketWarning, match="schema_translate_map"):
        guard(session, TICKET)
    session.close()

    part = session.get_one(Part, (1, 1))
    database.run("UPDATE part SET price = 2")
    guard(session, TICKET)
    assert part.price == 2


def test_changed_value_is_logged_once(session: Session, database: Database, caplog: pytest.LogCaptureFixture) -> None:
    class Fresh:
        pass

    registry().map_imperatively(Fresh, Part.__table__)
    _part = session.get_one(Fresh, (1, 1))
    for price, records in (1, 0), (2, 1), (3, 1):
        session.commit()
        database.run(f"UPDATE part SET price = {price}")
        guard(session, FakeTicket(price))
        assert caplog.text.count("reloaded Fresh.price") == records


def test_guard_of_the_connection_reloads_nothing(session: Session, database: Database) -> None:
    item = session.get_one(Item, 1)
    database.run("UPDATE item SET pieces = 4")
    guard(session.connection(), TICKET)
    session.commit()
    assert (item.pieces, database.mark()) == (5, 7)


def test_alternating_locks_reload_once_each(session: Session) -> None:
    _item = session.get_one(Item, 1)
    queries: list[Any] = []
    event.listen(session, "do_orm_execute", queries.append)
    for _ in range(3):
        for key in "abab":
            guard(session, FakeTicket(7, key=key))
        session.commit()
    assert len(queries) == 2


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


def test_repeated_guard_ignores_the_remaining_lease(session: Session) -> None:
    item = session.get_one(Item, 1)
    for remaining in (60, 59):
        guard(session, [{"key": key, "token": 7, "domain": TICKET.domain, "remaining": remaining} for key in "ab"])
        item.pieces -= 1
    assert item.pieces == 3


@pytest.mark.parametrize("bare", ["postgresql"], indirect=True)
@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
@pytest.mark.usefixtures("session")
def test_async_session_needs_no_lazy_load(database: Database, driver: str) -> None:
    async def main() -> None:
        engine = create_async_engine(database.sqlalchemy.replace("psycopg", driver))
        async with AsyncSession(engine) as session:
            item, part = await session.get_one(Item, 1), await session.get_one(Part, (1, 1))
            await session.refresh(item, ["parts"])
            part.price = 2
            database.run("UPDATE item SET pieces = 4")
            with pytest.warns(TicketWarning, match="a modified Part") as caught:
                await guard_async(session, TICKET)
            assert (item.pieces, item.tags, item.parts, caught[0].filename) == (4, {}, [part], __file__)
            database.run("INSERT INTO part VALUES (1, 2, 1, 1)")
            with rejects("Item.parts"):
                await guard_async(session, FakeTicket(8))
        await engine.dispose()

    asyncio.run(main())
