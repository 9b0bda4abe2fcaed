"""Updates the objects that a SQLAlchemy session read before a guard, which later queries would return unchanged.

Expiring them would drop pending changes by cascade, and make attribute access raise in an async session.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any
from weakref import WeakSet

from sqlalchemy import event, inspect, select, tuple_
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import MANYTOONE, InstanceState, Mapper, Session, SessionTransaction
from sqlalchemy.orm.attributes import set_committed_value

#: Keeps a query below the parameter limit of every database.
_BATCH_SIZE = 200


class Reloader:
    """Reloads a session once per token. No earlier holder can write after that, unless the guard is rolled back."""

    def __init__(self, session: Session) -> None:
        self._claims: object = None
        self._is_committed = False
        self._attached: WeakSet[InstanceState[Any]] = WeakSet()
        event.listen(session, "after_commit", self._on_commit)
        event.listen(session, "after_rollback", self._forget_uncommitted)
        event.listen(session, "after_transaction_end", self._on_end)
        event.listen(session, "detached_to_persistent", self._on_attach)

    @classmethod
    def of(cls, session: Session) -> Reloader:
        reloader: Reloader = session.info.get(cls) or session.info.setdefault(cls, cls(session))
        return reloader

    def reload(self, session: Session, claims: object, has_old_snapshot: bool) -> set[str]:
        """Returns a description of each kind of data that can still be stale."""
        objects: list[Any]
        if claims == self._claims:
            objects = [state.object for state in self._attached if state.persistent and state.session is session]
        else:
            self._claims, self._is_committed = None, False
            objects = list(session.identity_map.values())
        with session.no_autoflush:
            stale = set(_reload(session, [inspect(it) for it in objects if it is not None], has_old_snapshot))
        self._claims = claims
        self._attached.clear()
        return stale

    def _on_commit(self, session: Session) -> None:
        self._is_committed |= not session.in_nested_transaction()

    def _on_end(self, session: Session, transaction: SessionTransaction) -> None:
        # `close` rolls back without a rollback event.
        if transaction.parent is None:
            self._forget_uncommitted(session)

    def _forget_uncommitted(self, _: Session) -> None:
        if not self._is_committed:
            self._claims = None

    def _on_attach(self, _: Session, instance: Any) -> None:
        self._attached.add(inspect(instance))


def _reload(session: Session, states: Iterable[InstanceState[Any]], has_old_snapshot: bool) -> Iterator[str]:
    groups: dict[tuple[Mapper[Any], tuple[str, ...]], list[InstanceState[Any]]] = defaultdict(list)
    for state in states:
        name, loaded = state.class_.__name__, state.dict
        for relationship in state.mapper.relationships:
            if relationship.key in loaded and relationship.direction is not MANYTOONE:
                yield f"the loaded relationship {name}.{relationship.key}"
        if state.modified:
            yield f"a modified {name}"
        elif columns := tuple(
            it.key
            for it in state.mapper.column_attrs
            # Only the original query can compute a `query_expression`.
            if it.key in loaded and ("query_expression", True) not in it.strategy_key
        ):
            groups[state.mapper, columns].append(state)
    if groups and has_old_snapshot:
        yield "the transaction's REPEATABLE READ snapshot"

    for (mapper, columns), group in groups.items():
        key = [getattr(mapper.class_, mapper.get_property_by_column(it).key) for it in mapper.primary_key]
        query = select(*key, *(getattr(mapper.class_, it) for it in columns)).select_from(mapper)
        for start in range(0, len(group), _BATCH_SIZE):
            batch: dict[Any, InstanceState[Any]] = {it.identity: it for it in group[start : start + _BATCH_SIZE]}
            wanted = key[0].in_([it[0] for it in batch]) if len(key) == 1 else tuple_(*key).in_(list(batch))
            rows = {tuple(row[: len(key)]): row[len(key) :] for row in session.execute(query.where(wanted))}
            for identity, state in batch.items():
                yield from _refresh(session, state, columns, dict(zip(columns, rows.get(identity, ()))))


def _refresh(
    session: Session, state: InstanceState[Any], columns: Iterable[str], stored: Mapping[str, Any]
) -> Iterator[str]:
    """Refreshes only the columns that differ, because the caller can still change a mutable value by reference."""
    name, attributes = state.class_.__name__, state.mapper.column_attrs
    old = {
        it: state.dict.get(it)
        for it in columns
        if it not in stored or attributes[it].columns[0].type.compare_values(state.dict.get(it), stored[it]) is not True
    }
    if not old:
        return
    try:
        session.refresh(state.object, list(old))
    except InvalidRequestError:
        # The failed refresh has expired these attributes.
        for column, value in old.items():
            set_committed_value(state.object, column, value)
        yield f"a deleted {name}"
        return
    changed = {column for it in old for column in attributes[it].columns}
    for relationship in state.mapper.relationships:
        if relationship.key in state.dict and not changed.isdisjoint(relationship.local_columns):
            yield f"the loaded relationship {name}.{relationship.key}"
