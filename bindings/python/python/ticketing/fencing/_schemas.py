"""Detects the SQLAlchemy sessions whose statements differ in their `schema_translate_map`.

An object does not record the schema that it came from, so a reload would read another schema's row. Those statements
precede the first guard, so the listeners are global. They use Core events, which do not affect the ORM's loading.
"""

from collections.abc import Mapping
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from sqlalchemy import Connection, Engine, event
from sqlalchemy.orm import Session

_sessions: WeakKeyDictionary[Connection, WeakSet[Session]] = WeakKeyDictionary()
_first_maps: WeakKeyDictionary[Session, Mapping[str | None, str | None]] = WeakKeyDictionary()
_mixed: WeakSet[Session] = WeakSet()


def mixes_schemas(session: Session) -> bool:
    return session in _mixed


def _on_begin(session: Session, _transaction: object, connection: Connection) -> None:
    _sessions.setdefault(connection, WeakSet()).add(session)
    if not session.identity_map:
        _first_maps.pop(session, None)
        _mixed.discard(session)


def _on_execute(conn: Connection, execution_options: Mapping[str, Any], **_: object) -> None:
    schemas: dict[str | None, str | None] = dict(execution_options.get("schema_translate_map") or ())
    for session in _sessions.get(conn, ()):
        if _first_maps.setdefault(session, schemas) != schemas:
            _mixed.add(session)


event.listen(Session, "after_begin", _on_begin)
# Not before the execution, which can add an entry to the map.
event.listen(Engine, "after_execute", _on_execute, named=True)
