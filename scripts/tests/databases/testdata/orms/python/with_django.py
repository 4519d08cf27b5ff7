"""The runner's steps in Django. PYTHON_DRIVER names another driver than the usual one: psycopg2, or mysqldb for mysqlclient."""

import contextlib
import functools
import importlib
import os
import sys

import django
from django.conf import settings
from django.db import connection, models, transaction


@functools.cache
def set_up(postgres):
    """Returns the model."""
    driver = os.environ.get("PYTHON_DRIVER")
    if driver == "psycopg2":
        sys.modules["psycopg"] = None  # which Django would prefer
    if not postgres and driver != "mysqldb":
        importlib.import_module("pymysql").install_as_MySQLdb()
    engine = "django.db.backends.postgresql" if postgres else "django.db.backends.mysql"
    settings.configure(DATABASES={"default": {"ENGINE": engine, "HOST": "127.0.0.1"}}, USE_TZ=False, TIME_ZONE=None)
    django.setup()
    importlib.import_module(engine + ".base")
    if driver == "psycopg2":
        del sys.modules["psycopg"]

    class Entry(models.Model):
        id = models.BigAutoField(primary_key=True)
        label = models.CharField(max_length=100)
        token = models.BigIntegerField()

        class Meta:
            app_label = "shop"
            db_table = "entries"

    return Entry


class Django:
    database = "default"

    def __init__(self, job):
        self.entries = set_up(job["dialect"] == "postgres").objects
        connection.settings_dict.update(NAME=job["database"], USER=job["user"], PORT=job["port"])  # all threads share it

    @contextlib.contextmanager
    def transaction(self, read_only, serializable):
        with transaction.atomic():
            if serializable:
                self.sql(None, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            if read_only:
                self.sql(None, "SET TRANSACTION READ ONLY")
            yield

    def savepoint(self, session):
        return transaction.atomic()

    def write(self, session, label, token):
        self.entries.create(label=label, token=token)

    def read(self, session):
        self.entries.filter(id=1).first()

    def sql(self, session, sql):
        with connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone() if cursor.description else None

    def end_task(self):
        connection.close()

    def close(self):
        connection.close()
