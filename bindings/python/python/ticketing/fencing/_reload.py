"""Updates the objects that a SQLAlchemy session read before a guard, which later queries would return unchanged.

Expiring them would drop pending changes by cascade, and make attribute access raise in an async session.
"""

import contextlib
import json
import pickle
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import date, time, timedelta
from enum import Enum
from functools import lru_cache
from itertools import chain
from numbers import Number
from typing import Any
from uuid import UUID
from weakref import WeakSet

from sqlalchemy import JSON, Column, ColumnElement, TypeDecorator, event, inspect, select, tuple_
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import (
    InstanceState,
    KeyFuncDict,
    Mapper,
    RelationshipProperty,
    Session,
    SessionTransaction,
    aliased,
)
from sqlalchemy.sql import visitors
from sqlalchemy.types import TypeEngine

from .._log import logger
from ._schemas import mixes_schemas

#: Keeps a query below the parameter limit of every database.
_BATCH_SIZE = 200

#: The number of guards that a session remembers. An older one only causes another reload.
_MAX_GUARDS = 64

#: Any other value can contain an edit that the caller has not flagged yet, which looks like another holder's write.
_IMMUTABLE = (type(None), Number, str, bytes, date, time, timedelta, UUID, Enum)

#: The loading strategies of a relationship whose attribute is not a copy of its rows.
_NEVER_LOADED = (None, "noload", "dynamic", "write_only")

#: Objects by their primary keys.
type _Batch = dict[Any, InstanceState[Any]]


@dataclass
class Findings:
    """Descriptions of the data that a reload has not updated."""

    #: It differs from the database.
    stale: set[str] = field(default_factory=set[str])
    #: It may differ.
    doubtful: set[str] = field(default_factory=set[str])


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

    def reload(self, session: Session, claims: object) -> Findings:
        """The caller must roll back if any data is stale."""
        objects: list[Any]
        is_repeated = claims in self._committed or claims in self._uncommitted
        if is_repeated:
            objects = [state.object for state in self._attached if state.persistent and state.session is session]
        else:
            objects = list(session.identity_map.values())
        with session.no_autoflush:
            findings = _reload(session, [inspect(it) for it in objects if it is not None])
        if not is_repeated:
            self._uncommitted.append(claims)
        self._attached.clear()
        return findings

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


def _reload(session: Session, states: Iterable[InstanceState[Any]]) -> Findings:
    findings = Findings()
    groups: dict[tuple[Mapper[Any], tuple[str, ...]], list[InstanceState[Any]]] = defaultdict(list)
    for state in states:
        name, origin = state.class_.__name__, state.identity_token
        if state.modified:
            findings.doubtful.add(f"a modified {name}")
        if origin is not None:
            # Only the original query knows the schema or shard.
            findings.doubtful.add(f"a {name} with an identity token")
        elif mixes_schemas(session):
            findings.doubtful.add(f"a {name} after a query whose schema_translate_map differs from the connection's")
        else:
            columns = tuple(it.key for it in state.mapper.column_attrs if _is_cached(state, it.key))
            groups[state.mapper, columns].append(state)

    refreshed: dict[InstanceState[Any], list[str]] = {}
    for (mapper, columns), group in groups.items():
        for start in range(0, len(group), _BATCH_SIZE):
            batch: _Batch = {it.identity: it for it in group[start : start + _BATCH_SIZE]}
            # Before the columns, whose refresh can load a relationship again.
            for relationship in mapper.relationships:
                _check_relationship(session, mapper, relationship, batch, findings)
            if columns:
                key = _primary_key(mapper, mapper.class_)
                query = select(*key, *(getattr(mapper.class_, it) for it in columns)).select_from(mapper)
                rows = {tuple(row[: len(key)]): row[len(key) :] for row in session.execute(query.where(_is_in(key, batch)))}
                for identity, state in batch.items():
                    if changed := _refresh(session, state, columns, dict(zip(columns, rows.get(identity, ()))), findings):
                        refreshed[state] = changed
    if refreshed:
        for state in chain.from_iterable(groups.values()):
            _check_order(state, refreshed, findings)
    return findings


def _primary_key(mapper: Mapper[Any], entity: object) -> list[Any]:
    return [getattr(entity, mapper.get_property_by_column(it).key) for it in mapper.primary_key]


def _is_in(key: list[Any], identities: Iterable[Any]) -> ColumnElement[bool]:
    condition: ColumnElement[bool]
    condition = key[0].in_([it[0] for it in identities]) if len(key) == 1 else tuple_(*key).in_(list(identities))
    return condition


def _is_cached(state: InstanceState[Any], key: str) -> bool:
    """Whether reading a column skips the database. One that a created object never set is not loaded, but reads `None`."""
    if key in state.dict:
        return True
    attribute = state.mapper.column_attrs[key]
    has_loader = attribute.deferred or key in state.expired_attributes or key in state.callables
    return not has_loader and isinstance(attribute.columns[0], Column)


def _check_relationship(
    session: Session, mapper: Mapper[Any], relationship: RelationshipProperty[Any], batch: _Batch, findings: Findings
) -> None:
    """Compares the primary keys of the loaded members with those in the database."""
    name = f"the loaded relationship {mapper.class_.__name__}.{relationship.key}"
    loaded: dict[Any, set[Any]] = {}
    for identity, state in batch.items():
        if relationship.key in state.dict and relationship.lazy not in _NEVER_LOADED:
            history = state.attrs[relationship.key].history
            # An assigned reference is not a copy of anything, but the one that it has replaced was.
            members = history.non_deleted() if relationship.uselist else history.non_added()
            if members or relationship.uselist or not history.added:
                loaded[identity] = {inspect(it).identity for it in members if it is not None}
    if not loaded:
        return
    if session.get_bind(mapper) is not session.get_bind(relationship.mapper):
        findings.doubtful.add(f"{name} in another database")
        return
    # The alias is for a relationship between objects of one table.
    parent = aliased(mapper, flat=True)
    key = _primary_key(mapper, parent)
    query = select(*key, *_primary_key(relationship.mapper, relationship.entity.entity)).select_from(parent)
    # A reference that matches several rows, such as the latest of a list, has loaded only the first.
    order = relationship.order_by if not relationship.uselist and relationship.secondary is None else None
    query = query.order_by(*order or ())
    stored: dict[Any, set[Any]] = defaultdict(set)
    # The outer join distinguishes an empty relationship from a missing parent, which `_refresh` reports.
    for row in session.execute(query.outerjoin(getattr(parent, relationship.key)).where(_is_in(key, loaded))):
        member, found = tuple(row[len(key) :]), stored[tuple(row[: len(key)])]
        if any(it is not None for it in member) and not (order and found):
            found.add(member)
    if any(members != stored.get(identity, members) for identity, members in loaded.items()):
        findings.stale.add(name)


def _check_order(state: InstanceState[Any], refreshed: Mapping[InstanceState[Any], list[str]], findings: Findings) -> None:
    """Finds the collections that have the right members, but whose order or keys come from their old values.

    A comparison with the order of a query would also reject rows that tie.
    """
    for relationship in state.mapper.relationships:
        collection: Any = state.dict.get(relationship.key)
        if not relationship.uselist or not collection:
            continue
        sort_terms: set[object] = {it for term in relationship.order_by or () for it in visitors.iterate(term)}
        is_keyed: bool = issubclass(collection.__class__, KeyFuncDict)
        entries: Iterable[tuple[object, Any]]
        entries = collection.items() if is_keyed else enumerate(state.attrs[relationship.key].history.unchanged)
        for key, member in entries:
            member_state: InstanceState[Any] = inspect(member)
            changed = [member_state.mapper.columns[it] for it in refreshed.get(member_state, ())]
            if changed and (not sort_terms.isdisjoint(changed) or is_keyed and collection.keyfunc(member) != key):
                findings.stale.add(f"the loaded relationship {state.class_.__name__}.{relationship.key}")


def _refresh(
    session: Session, state: InstanceState[Any], columns: Iterable[str], stored: Mapping[str, Any], findings: Findings
) -> list[str]:
    """Refreshes and returns only the columns that differ, unless that could drop a change or conceal a conflict.

    `stored` is empty if the row was deleted, or if the application's loader criteria hide it.
    """
    name, attributes = state.class_.__name__, state.mapper.column_attrs
    outdated: list[str] = []
    for it in columns:
        value, column = state.dict.get(it), attributes[it].columns[0]
        if state.modified and (history := state.attrs[it].history).added:
            if history.deleted:
                # An assignment. The value that it has replaced was the copy of the row.
                value = history.deleted[0]
            elif isinstance(value, _IMMUTABLE) or hasattr(value, "__clause_element__"):
                continue
        if it in stored and _is_equal(column.type, value, stored[it]):
            continue
        if any(each is state.mapper.version_id_col for each in attributes[it].columns):
            # A refresh would let the flush overwrite the other holder's write with values from the old version.
            findings.stale.add(f"the version {name}.{it}")
        elif not isinstance(column, Column):
            # A refresh would reset a `query_expression`, which no public API distinguishes from a `column_property`.
            findings.doubtful.add(f"the computed attribute {name}.{it}")
        elif not isinstance(value, _IMMUTABLE):
            (findings.stale if stored else findings.doubtful).add(f"the mutable value {name}.{it}")
        elif not state.modified:
            outdated.append(it)
        elif stored:
            findings.stale.add(f"{name}.{it} of a modified object")
    if not outdated or findings.stale:
        return []
    try:
        session.refresh(state.object, outdated)
    except InvalidRequestError:
        findings.stale.add(f"a deleted {name}")
        return []
    for it in outdated:
        _log_once(state.mapper, it)
    return outdated


def _is_equal(column_type: TypeEngine[Any], cached: object, stored: object) -> bool:
    """Also compares the stored forms: JSON has no tuples or integer keys, and a pickled object may not define equality."""
    if column_type.compare_values(cached, stored) is True:
        return True
    if not isinstance(cached, _IMMUTABLE):
        with contextlib.suppress(Exception):
            if isinstance(column_type.impl_instance if isinstance(column_type, TypeDecorator) else column_type, JSON):
                # A decorator can return objects that only pickle can compare.
                with contextlib.suppress(TypeError):
                    return bool(json.loads(json.dumps(cached)) == json.loads(json.dumps(stored)))
            return pickle.dumps(pickle.loads(pickle.dumps(cached))) == pickle.dumps(stored)
    return False


@lru_cache(maxsize=1024)
def _log_once(mapper: Mapper[Any], attribute: str) -> None:
    """Not a `TicketWarning`, because the reload is correct unless the caller has used the old value."""
    logger.warning(
        "the guard reloaded %s.%s, which changed after this session read it: check and compute values after the "
        "guard, or guard session.connection() if you compare a version column yourself",
        mapper.class_.__name__,
        attribute,
    )
