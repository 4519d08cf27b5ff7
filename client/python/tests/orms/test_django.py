"""fenced with Django."""

import asyncio
import contextlib
import contextvars
import unittest

import django.test
from asgiref.sync import sync_to_async
from django.db import DatabaseError, connection, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from fencepost import AsyncLease, LeaseLost, StaleToken, fenced, refusal, unfenced

from . import django_project
from .case import INSERT, TTL, DatabaseTest
from .databases import on_each_database, only, only_mysql, only_postgres
from .django_project import entries


@on_each_database
class DjangoTest(DatabaseTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        django_project.use(cls.database)

    def setUp(self):
        super().setUp()
        self.addCleanup(connection.close)

    def test_bulk_writes_and_executemany(self):
        with self.refused_job(connection) as lease, connection.cursor() as cursor:
            entries.bulk_create([entries.model(label="a", token=0)] * 2)
            cursor.executemany(INSERT, [["b"], ["c"]])
            self.assertEqual(entries.filter(label="a").update(token=1), 2)
            self.take_over(lease)
            cursor.executemany(INSERT, [["late"], ["late"]])
        self.assert_rows("a a b c")

    def test_a_cursor_from_before_the_block(self):
        with connection.cursor() as cursor:
            with self.refused_job("default") as lease:
                self.take_over(lease)
                cursor.execute(INSERT, ["late"])
            cursor.execute(INSERT, ["after"])
        self.assert_rows("after")

    def test_on_commit_runs_fenced_and_never_for_a_refused_commit(self):
        with self.refused_job(connection) as lease:
            with transaction.atomic():
                transaction.on_commit(lambda: entries.create(label="a", token=0))
            with transaction.atomic():
                entries.create(label="late", token=0)
                transaction.on_commit(self.fail)
                self.take_over(lease)
        with transaction.atomic():
            entries.create(label="after", token=0)
        self.assert_rows("a after")

    def test_on_commit_never_runs_if_the_lease_has_ended_before_the_commit(self):
        with self.assertRaises(LeaseLost), self.job(connection) as lease, transaction.atomic():
            entries.create(label="late", token=0)
            transaction.on_commit(self.fail)
            lease._grant.lose("its time is up")
        with transaction.atomic():
            entries.create(label="after", token=0)
        self.assert_rows("after")

    def test_iterator_goes_on_between_writes(self):
        with self.job(connection):
            for label in "abc":
                entries.create(label=label, token=0)
            for block in contextlib.nullcontext, transaction.atomic:
                with block():
                    for entry in entries.order_by("id").iterator(chunk_size=1):
                        entry.label += "!"
                        entry.save()
        self.assert_rows("a!! b!! c!!")

    @only_postgres
    def test_copy(self):
        with self.refused_job(connection) as lease, connection.cursor() as cursor:
            self.copy_in(cursor, "a")
            self.assert_rows("a")
            self.take_over(lease)
            self.copy_in(cursor, "late")
        self.assert_rows("a")

    @only_postgres
    def test_a_lock_that_comes_first_is_refused_above_read_committed(self):
        with self.job(connection), self.assertRaisesRegex(RuntimeError, "Use READ COMMITTED"), transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            cursor.execute("LOCK entries")

    def test_callproc(self):
        body = "INSERT INTO entries (label, token) VALUES ('called', 0)"
        if self.database.postgres:
            self.administer(f"CREATE OR REPLACE FUNCTION note() RETURNS void LANGUAGE sql AS $${body}$$")
        else:
            self.administer("DROP PROCEDURE IF EXISTS note", f"CREATE PROCEDURE note() {body}")
        with self.refused_job(connection) as lease, connection.cursor() as cursor:
            cursor.callproc("note")
            self.take_over(lease)
            cursor.callproc("note")
        self.assert_rows("called")

    def test_a_new_connection_is_fenced(self):
        with self.refused_job(connection) as lease:
            connection.close()
            entries.create(label="a", token=0)
            connection.close()
            self.take_over(lease)
            entries.create(label="late", token=0)
        self.assert_rows("a")

    def test_manual_transactions(self):
        transaction.set_autocommit(False)
        entries.create(label="a", token=0)
        with self.assertRaisesRegex(RuntimeError, "inside an open transaction"), self.job(connection):
            self.fail("the job has started")
        transaction.commit()
        with self.refused_job(connection) as lease:
            entries.create(label="b", token=0)
            transaction.commit()
            self.take_over(lease)
            entries.create(label="late", token=0)
        self.assert_rows("a b")

    @only_mysql
    def test_switching_autocommit_on_ends_the_guarded_transaction(self):
        with self.refused_job(connection) as lease:
            transaction.set_autocommit(False)
            entries.create(label="a", token=0)
            transaction.set_autocommit(True)
            self.take_over(lease)
            with transaction.atomic():
                entries.create(label="late", token=0)
        self.assert_rows("a")

    def test_a_commit_through_the_driver_leaves_nothing_unfenced(self):
        with self.refused_job(connection) as lease, transaction.atomic():
            entries.create(label="a", token=0)
            connection.connection.commit()
            self.take_over(lease)
            entries.create(label="late", token=0)
        self.assert_rows("a")

    @only(lambda database: database.driver != "psycopg2")  # its connection can't be watched
    def test_a_transaction_that_the_driver_begins_after_its_commit_is_guarded(self):
        with self.refused_job(connection) as lease, transaction.atomic():
            entries.create(label="a", token=0)
            connection.connection.commit()
            self.take_over(lease)
            connection.connection.cursor().execute(INSERT, ["raw"])
            entries.create(label="late", token=0)
        self.assert_rows("a")

    def test_a_test_case_is_told_which_class_works(self):
        def run(base):
            class JobTest(base):
                def test_job(_):
                    with self.job(connection):
                        entries.create(label="a", token=0)
                    self.assertEqual(entries.count(), 1)

            result = unittest.TestResult()
            JobTest.setUpClass()
            JobTest("test_job")(result)
            JobTest.tearDownClass()
            JobTest.doClassCleanups()
            return "".join(report for _, report in result.errors + result.failures)

        self.assertIn("use TransactionTestCase", run(django.test.TestCase))
        self.assertEqual(run(django.test.TransactionTestCase), "")

    def test_an_old_release_is_refused_and_an_unknown_one_warns(self):
        self.assert_checks_the_release(django, connection)

    def test_a_release_without_a_hooked_method_is_refused(self):
        self.assert_needs_the_method(connection, "fencepost._sql.django", BaseDatabaseWrapper, "_rollback")

    def test_get_or_create_survives_a_duplicate_in_a_savepoint(self):
        with self.job(connection), transaction.atomic():
            first = entries.create(label="a", token=0)
            with self.assertRaises(DatabaseError), transaction.atomic():
                entries.create(id=first.id, label="twice", token=0)
            entries.get_or_create(label="b", token=0)
        self.assert_rows("a b")

    def test_the_query_log_and_execute_wrappers_see_only_the_jobs_queries(self):
        def note(execute, sql, *arguments):
            seen.append(sql)
            return execute(sql, *arguments)

        seen = []
        connection.force_debug_cursor = True
        self.addCleanup(setattr, connection, "force_debug_cursor", False)
        with self.job(connection), connection.execute_wrapper(note):
            entries.create(label="a", token=0)
        self.assertEqual([sql.split()[0] for sql in seen], ["INSERT"])
        self.assertIn("'a'", connection.queries[-1]["sql"])

    def test_what_cannot_be_fenced_names_the_way_out(self):
        sql = "VACUUM entries" if self.database.postgres else "TRUNCATE entries"
        with self.job(connection), connection.cursor() as cursor:
            with self.assertRaisesRegex(RuntimeError, "unfenced"):
                cursor.execute(sql)
            with unfenced():
                cursor.execute(sql)

    def test_a_forked_child_is_refused(self):
        with self.job(connection):
            self.assertTrue(self.in_child(lambda: entries.create(label="child", token=0)))
            entries.create(label="a", token=0)
        self.assert_rows("a")

    def test_refusal_knows_the_drivers_error(self):
        self.administer(self.guard_call(10))
        with self.assertRaises(DatabaseError) as caught, transaction.atomic(), transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(self.guard_call(9))
        self.assertIsInstance(refusal(caught.exception), StaleToken)


@on_each_database
class AsyncDjangoTest(DatabaseTest, unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        django_project.use(cls.database)

    async def asyncTearDown(self):
        await sync_to_async(django_project.forget_connection)()

    async def test_djangos_async_calls_share_their_thread_with_unrelated_requests(self):
        create = sync_to_async(entries.create)
        with self.assertRaises(StaleToken):
            async with AsyncLease("payroll", ttl=TTL) as lease, fenced(lease, connection, "entries"):
                await asyncio.gather(entries.acreate(label="a", token=0), create(label="a", token=0))
                self.take_over(lease)
                await contextvars.Context().run(asyncio.create_task, entries.acreate(label="unrelated", token=0))
                await entries.acreate(label="late", token=0)
        await create(label="after", token=0)
        self.assert_rows("a a unrelated after")
