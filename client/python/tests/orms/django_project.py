"""Django's settings and model, with a default database that each class of tests replaces."""

import importlib
import sys

import django
import pytest
from django.conf import settings
from django.db import connection, connections, models

_POSTGRES = "django.db.backends.postgresql"
_MYSQL = "django.db.backends.mysql"

settings.configure(USE_TZ=False, TIME_ZONE=None)
django.setup()


class Entry(models.Model):
    id = models.BigAutoField(primary_key=True)
    label = models.CharField(max_length=100)
    token = models.BigIntegerField()

    class Meta:
        app_label = "shop"
        db_table = "entries"


entries = Entry.objects


def use(database):
    """Makes it the default database."""
    forget_connection()
    if database.postgres:
        _load_postgres_backend(database.driver)
    else:
        importlib.import_module(database.driver).install_as_MySQLdb()
    url = database.url(database.driver)
    engine = _POSTGRES if database.postgres else _MYSQL
    connections.settings["default"].update(ENGINE=engine, HOST=url.host, PORT=url.port, USER=url.username, NAME=url.database)
    connections.settings["default"]["OPTIONS"] = database.options
    assert connection.Database.__name__ == database.driver


def forget_connection():
    """Makes this thread's next connection from the current settings."""
    connection.close()
    del connections["default"]


def _load_postgres_backend(driver):
    """The backend chooses its driver when it is imported, so this imports it anew."""
    for name in list(sys.modules):
        if name.startswith(_POSTGRES):
            del sys.modules[name]
    with pytest.MonkeyPatch.context() as patch:
        if driver == "psycopg2":
            patch.setitem(sys.modules, "psycopg", None)  # which Django would prefer
        importlib.import_module(_POSTGRES + ".base")
