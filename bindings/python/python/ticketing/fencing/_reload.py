"""Updates the objects that a SQLAlchemy session read before a guard, which later queries would return unchanged.

Expiring them would drop pending changes by cascade, and make attribute access raise in an async session.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from datetime import date, time, timedelta
from enum import Enum
from functools import lru_cache
from numbers import Number
from typing import Any
from uuid import UUID
from weakref import WeakSet

from sqlalchemy import Column, event, inspect, select, tuple_
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import MANYTOONE, InstanceState, Mapper, RelationshipProperty, Session, SessionTransaction
from sqlalchemy.orm.attributes import set_committed_value

from .._log import logger
from ._schemas import mixes_schemas

#: Keeps a query below the parameter limit of every database.
_BATCH_SIZE = 200

#: The number of guards that a session remembers. An older one only causes another reload.
_MAX_GUARDS = 64

#: Any other value can contain an edit that the caller has not flagged yet, which looks like another holder's write.
_IMMUTABLE = (type(None), Number, str, bytes, date, time, timedelta, UUID, Enum)


class Reloader:
    """Reloads a session once per token. No earlier holder can write after that, unless the guard is rolled back."""

    def __init__(self, session: Session) -> None:
        self._committed: deque[object] = deque(maxlen=_MAX_GUARDS)
        self._uncommitted: deque[object] = deque(maxlen=_MAX_GUARDS)
        self._attached: WeakSet[InstanceState[Any]] = WeakSet()
        event.listen(session, "after_commit", self._on_commit)
        event.listen(session, "after_rollback", self._forget_uncommitted)
        event.listen(session, "after_transaction_end", self._on_end)
        event.listen(session, "detached_to_persistent", self._on_attach)

    @classmethod
    def of(cls, session: Session) -> Reloader:
        reloader: Reloader = session.info.get(cls) or session.info.setdefault(cls, cls(session))
        return reloader

    def reload(self, session: Session, claims: object) -> set[str]:
        """Returns a description of each kind of data that can still be stale."""
        objects: list[Any]
        is_repeated = claims in self._committed or claims in self._uncommitted
        if is_repeated:
            objects = [state.object for state in self._attached if state.persistent and state.session is session]
        else:
            objects = list(session.identity_map.values())
        with session.no_autoflush:
            stale = set(_reload(session, [inspect(it) for it in objects if it is not None]))
        if not is_repeated:
            self._uncommitted.append(claims)
        self._attached.clear()
        return stale

    def _on_commit(self, session: Session) -> None:
        if not session.in_nested_transaction():
            self._committed += self._uncommitted

    def _on_end(self, session: Session, transaction: SessionTransaction) -> None:
        # `close` rolls back without a rollback event.
        if transaction.parent is None:
            self._forget_uncommitted(session)

    def _forget_uncommitted(self, _: Session) -> None:
        self._uncommitted.clear()

    def _on_attach(self, _: Session, instance: Any) -> None:
        self._attached.add(inspect(instance))


def _reload(session: Session, states: Iterable[InstanceState[Any]]) -> Iterator[str]:
    groups: dict[tuple[Mapper[Any], tuple[str, ...]], list[InstanceState[Any]]] = defaultdict(list)
    for state in states:
        name, loaded, origin = state.class_.__name__, state.dict, state.identity_token
        for relationship in state.mapper.relationships:
            if relationship.key in loaded and relationship.direction is not MANYTOONE:
                yield f"the loaded relationship {name}.{relationship.key}"
        if state.modified:
            yield f"a modified {name}"
        elif origin is not None:
            # Only the original query knows the schema or shard.
            yield f"a {name} with an identity token"
        elif mixes_schemas(session):
            yield f"a {name} after a query whose schema_translate_map differs from the connection's"
        elif columns := _columns_to_read(state):
            groups[state.mapper, columns].append(state)

    for (mapper, columns), group in groups.items():
        key = [getattr(mapper.class_, mapper.get_property_by_column(it).key) for it in mapper.primary_key]
        query = select(*key, *(getattr(mapper.class_, it) for it in columns)).select_from(mapper)
        for start in range(0, len(group), _BATCH_SIZE):
            batch: dict[Any, InstanceState[Any]] = {it.identity: it for it in group[start : start + _BATCH_SIZE]}
            wanted = key[0].in_([it[0] for it in batch]) if len(key) == 1 else tuple_(*key).in_(list(batch))
            rows = {tuple(row[: len(key)]): row[len(key) :] for row in session.execute(query.where(wanted))}
            for identity, state in batch.items():
                stored = dict(zip(columns, rows.get(identity, ())))
                yield from _refresh(session, state, [it for it in columns if _is_cached(state, it)], stored)
                for reference in _loaded_references(state):
                    if not _is_current(state, reference, stored):
                        yield f"the loaded relationship {state.class_.__name__}.{reference.key}"


def _is_cached(state: InstanceState[Any], key: str) -> bool:
    """Whether reading a column skips the database. One that a created object never set is not loaded, but reads `None`."""
    if key in state.dict:
        return True
    attribute = state.mapper.column_attrs[key]
    has_loader = attribute.deferred or key in state.expired_attributes or key in state.callables
    return not has_loader and isinstance(attribute.columns[0], Column)


def _loaded_references(state: InstanceState[Any]) -> list[RelationshipProperty[Any]]:
    return [it for it in state.mapper.relationships if it.direction is MANYTOONE and it.key in state.dict]


def _columns_to_read(state: InstanceState[Any]) -> tuple[str, ...]:
    foreign_keys = {column for it in _loaded_references(state) for column in it.local_columns}
    attributes = state.mapper.column_attrs
    return tuple(it.key for it in attributes if _is_cached(state, it.key) or not foreign_keys.isdisjoint(it.columns))


def _is_current(state: InstanceState[Any], reference: RelationshipProperty[Any], stored: Mapping[str, Any]) -> bool:
    """Compares the row with the referenced object, because the cached foreign key can be missing, or newer than that."""
    row, pairs = _by_column(state.mapper, stored), reference.local_remote_pairs or ()
    if (referenced := state.dict[reference.key]) is None:
        return any(local in row and row[local] is None for local, _ in pairs)
    target: InstanceState[Any] = inspect(referenced)
    # The identity is known even if the object has expired.
    key = (target.mapper.get_property_by_column(it).key for it in target.mapper.primary_key)
    known = _by_column(target.mapper, {**target.dict, **dict(zip(key, target.identity or ()))})
    return all(local in row and remote in known and row[local] == known[remote] for local, remote in pairs)


def _by_column(mapper: Mapper[Any], values: Mapping[str, Any]) -> dict[object, Any]:
    return {column: values[it.key] for it in mapper.column_attrs if it.key in values for column in it.columns}


def _refresh(
    session: Session, state: InstanceState[Any], columns: Iterable[str], stored: Mapping[str, Any]
) -> Iterator[str]:
    """Refreshes only the columns that differ, unless that could drop a change or conceal a conflict."""
    name, attributes = state.class_.__name__, state.mapper.column_attrs
    old = {
        it: state.dict.get(it)
        for it in columns
        if it not in stored or attributes[it].columns[0].type.compare_values(state.dict.get(it), stored[it]) is not True
    }
    if any(column is state.mapper.version_id_col for it in old for column in attributes[it].columns):
        # The caller can have used the old values, and relies on the flush to fail.
        yield f"an outdated version of {name}"
        return
    for it, value in list(old.items()):
        # A refresh would reset a `query_expression`, which no public API distinguishes from a `column_property`.
        is_computed = not isinstance(attributes[it].columns[0], Column)
        if is_computed or not isinstance(value, _IMMUTABLE):
            del old[it]
            yield f"the {'computed attribute' if is_computed else 'mutable value'} {name}.{it}"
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
    for it in old:
        _log_once(state.mapper, it)
    changed = {column for it in old for column in attributes[it].columns}
    for relationship in state.mapper.relationships:
        if relationship.key in state.dict and not changed.isdisjoint(relationship.local_columns):
            yield f"the loaded relationship {name}.{relationship.key}"


@lru_cache(maxsize=1024)
def _log_once(mapper: Mapper[Any], attribute: str) -> None:
    """Not a `TicketWarning`, because the reload is correct unless the caller has used the old value."""
    logger.warning(
        "the guard reloaded %s.%s, which changed after this session read it: check and compute values after the "
        "guard, or guard session.connection() if you compare a version column yourself",
        mapper.class_.__name__,
        attribute,
    )
