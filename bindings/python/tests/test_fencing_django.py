"""Fencing with Django. Its settings are process-wide, so each database runs in a subprocess."""

import json

from fences import Database, port
from support import python, stdout_of

SCRIPT = """
    import json, sys
    from django.conf import settings
    import pymysql

    # Substitute for mysqlclient, which needs a compiler.
    pymysql.version_info = (2, 2, 1, "final", 0)
    pymysql.install_as_MySQLdb()
    settings.configure(DATABASES={"default": json.loads(sys.argv[1])}, USE_TZ=True)
    import django
    from django.db import DatabaseError, connection, transaction
    from ticketing import Grant, fencing
    from ticketing.fencing.django import guard

    django.setup()
    held = lambda token, key="seat:12": Grant(key, token, 1, "0123456789abcdef" * 2, 9.0)
    write = "UPDATE seats SET buyer = %s WHERE id = 12"

    def sell(token, buyer):
        with transaction.atomic():
            guard(held(token))
            with connection.cursor() as cursor:
                cursor.execute(write, [buyer])

    sell(2**64 - 2, "a")
    sell(2**64 - 1, "b")
    try:
        sell(2**64 - 2, "too late")
    except fencing.StaleToken as error:
        print(error.token, error.seen)
    try:
        with transaction.atomic():
            with connection.cursor() as cursor:
                cursor.execute(write, ["before the guard"])
            try:
                guard(held(1))
            except fencing.StaleToken:
                pass
            with connection.cursor() as cursor:
                cursor.execute(write, ["swallowed the error"])
    except transaction.TransactionManagementError:
        print("transaction aborted")
    try:
        guard(held(2**64 - 1))
    except fencing.NoTransaction:
        print("no transaction")
    try:
        with transaction.atomic():
            guard(held(1), table="missing")
    except fencing.UnusableFence:
        print("no table")
    with transaction.atomic():
        guard([held(9, "b"), held(9, "a")])
    try:
        with transaction.atomic():
            guard([held(8, "b"), held(9, "a")])
    except fencing.StaleToken as error:
        print(error.key, error.seen)
    try:
        for token, slot in ((7, 0), (6, 1), (5, 0)):
            with transaction.atomic():
                guard(Grant.from_dict(held(token, "c").to_dict() | {"generation": 5, "slot": slot, "limit": 2}))
    except fencing.StaleToken as error:
        print(error.key, error.token, error.seen)
    connection.close()
"""


def test_django(database: Database) -> None:
    config: dict[str, object] = {"NAME": database.location, "HOST": "127.0.0.1"}
    if database.name == "postgresql":
        config |= {"ENGINE": "django.db.backends.postgresql", "USER": "test", "PORT": port("postgresql")}
    elif database.name == "mysql":
        config |= {"ENGINE": "django.db.backends.mysql", "USER": "root", "PORT": port("mariadb")}
    else:
        config |= {"ENGINE": "django.db.backends.sqlite3"}
    lines = stdout_of(python(SCRIPT, json.dumps(config))).splitlines()
    assert lines == [f"{2**64 - 2} {2**64 - 1}", "transaction aborted", "no transaction", "no table", "b 9", "c 5 7"]
    assert (database.buyer(), database.mark()) == ("b", 2**64 - 1)
