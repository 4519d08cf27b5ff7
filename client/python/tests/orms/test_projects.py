"""The project of the Django guide on MariaDB and MySQL, and its tests with pytest-django."""

import asyncio
import os
import pathlib
import re
import subprocess
import sys
import tempfile

from sqlalchemy.ext.asyncio import create_async_engine

from fencepost import AsyncLease, GuardSetupError, Lease, fenced

from ..servers import ROOT, need
from .case import TTL, DatabaseTest, add
from .databases import on_each_database, only, only_mysql

GUIDE = (ROOT / "docs/guide/django.md").read_text()
PYTEST = "-m", "pytest", "-p", "_fencepost_pytest", "-p", "pytest_django.plugin", "--ds=settings", "--strict-markers", "--no-migrations"
MARKED = """
import pytest
from fencepost import Lease, StaleToken
from billing.jobs import create_invoices
from billing.models import Invoice

@pytest.mark.django_db
@pytest.mark.fencepost_unfenced
def test_each_customer_gets_one_invoice(fencepost_server):
    with Lease("invoicing", ttl=600) as lease:
        create_invoices(lease, [1, 1, 2])
    assert Invoice.objects.count() == 2

@pytest.mark.django_db(transaction=True)
def test_a_former_holder_is_refused(fencepost_server):
    fencepost_server.install_guard("default")
    with pytest.raises(StaleToken), Lease("invoicing", ttl=600) as former:
        create_invoices(fencepost_server.replace("invoicing"), [1])
        create_invoices(former, [2])
    assert Invoice.objects.count() == 1
"""
UNMARKED = """
import pytest
from fencepost import Lease
from billing.jobs import create_invoices

@pytest.mark.django_db
def test_a_later_test_is_fenced_and_learns_the_way_out(fencepost_server):
    with pytest.raises((RuntimeError, ValueError), match="fencepost_unfenced"), Lease("invoicing", ttl=600) as lease:
        create_invoices(lease, [1])
"""
once = only(lambda database: database.driver == "psycopg")


@on_each_database
class ProjectTest(DatabaseTest):
    def setUp(self) -> None:
        super().setUp()
        self.project = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name: str, text: str) -> None:
        path = self.project / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def make_project(self, backend: str) -> None:
        for name, text in re.findall(r"(?ms)^cat > (\S+) <<'END'\n(.*?)^END", GUIDE):
            self.write(name, text)
        self.write("billing/__init__.py", "")
        self.write("test_invoices.py", MARKED)
        self.write("test_unmarked.py", UNMARKED)
        database = {"ENGINE": f"django.db.backends.{backend}", "NAME": "shop", "HOST": self.url.host, "PORT": self.url.port, "USER": self.url.username}
        self.write("settings.py", f"import pymysql\npymysql.install_as_MySQLdb()\nINSTALLED_APPS = ['billing']\nDATABASES = {{'default': {database}}}")

    def python(self, *arguments: str) -> str:
        env = {**os.environ, "PYTHONPATH": str(ROOT / "client/python"), "DJANGO_SETTINGS_MODULE": "settings", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        done = subprocess.run([sys.executable, *arguments], cwd=self.project, env=env, text=True, capture_output=True, timeout=600, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout + done.stderr

    @only_mysql  # the manual's tests run it on PostgreSQL
    def test_the_guides_migration_and_test(self) -> None:
        self.make_project("mysql")
        migration = self.project / "billing/migrations/0002_guard.py"
        aside = migration.rename(self.project / "aside")
        self.python("-m", "django", "makemigrations", "billing")
        aside.rename(migration)
        command, path = re.search(r"(?m)^fencepost (guard sql .*) > (\S+)", GUIDE).groups()
        self.write(path, subprocess.check_output([os.environ["FENCEPOST_BIN"], *command.replace("postgres", self.database.dialect).split()], text=True))
        self.assertIn("Ran 1 test", self.python("-m", "django", "test", "billing.tests"))

    @once
    def test_pytest_without_migrations(self) -> None:
        need("pytest_django")
        self.make_project("postgresql")
        self.assertIn("3 passed", self.python(*PYTEST))

    @once
    def test_pytest_on_sqlite(self) -> None:
        need("pytest_django")
        self.make_project("sqlite3")
        self.assertIn("2 passed", self.python(*PYTEST, "-k", "not refused"))

    @once
    def test_two_leases_need_two_names(self) -> None:
        engine = self.new_engine()
        with self.job(engine):
            pass
        with Lease("reminders", ttl=TTL) as lease:
            with self.assertRaises(GuardSetupError), fenced(lease, engine, "entries"):
                self.fail("the job has started")
            with fenced(lease, engine), engine.begin() as db:
                add(db, "a")
        self.assert_rows("a")

    def test_install_guard_sets_an_empty_database_up_and_forgets_its_tokens(self) -> None:
        async def main() -> None:
            engine = create_async_engine(self.database.url(self.database.async_driver).set(database="fresh"))
            await self.server.install_guard_async(engine)
            async with engine.begin() as db:
                await db.exec_driver_sql(self.guard_call(1_000_000))
            await self.server.install_guard_async(engine)
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, engine, "entries"), engine.connect() as db:
                watermarks = await db.exec_driver_sql(f"SELECT token FROM fencepost{'.' if self.database.postgres else '_'}watermarks")
                self.assertEqual(watermarks.all(), [(lease.token,)])
            await engine.dispose()

        with self.new_engine(isolation_level="AUTOCOMMIT").connect() as db:
            db.exec_driver_sql("DROP DATABASE IF EXISTS fresh")
            db.exec_driver_sql("CREATE DATABASE fresh")
        asyncio.run(main())
