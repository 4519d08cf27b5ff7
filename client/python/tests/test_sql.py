"""What fenced and refusal do without a database server. The tests with the ORMs are in orms/."""

from __future__ import annotations

import contextlib
import pathlib
import pickle
import sqlite3
import subprocess
import sys
import unittest

from fencepost import GuardSetupError, Lease, LeaseLost, StaleToken, fenced, refusal
from fencepost._sql.statements import Kind, classify

SCHEMA = pathlib.Path(__file__).resolve().parents[3] / "guard" / "schema" / "sqlite.sql"


class RefusalTest(unittest.TestCase):
    def setUp(self) -> None:
        self.db = sqlite3.connect(":memory:")
        self.addCleanup(self.db.close)
        self.db.executescript(SCHEMA.read_text())
        self.db.execute("INSERT INTO fencepost_guard VALUES ('orders', 'payroll', 10)")

    def error_of(self, sql: str) -> Exception:
        with self.assertRaises(sqlite3.Error) as caught:
            self.db.execute(sql)
        return caught.exception

    def test_a_stale_token_is_a_lost_lease(self) -> None:
        refused = refusal(self.error_of("INSERT INTO fencepost_guard VALUES ('orders', 'payroll', 9)"))
        self.assertIsInstance(refused, StaleToken)
        self.assertIsInstance(refused, LeaseLost)

    def test_another_lease_is_an_error_of_the_set_up(self) -> None:
        refused = pickle.loads(pickle.dumps(refusal(self.error_of("INSERT INTO fencepost_guard VALUES ('orders', 'other', 11)"))))
        self.assertIsInstance(refused, GuardSetupError)
        self.assertNotIsInstance(refused, LeaseLost)
        self.assertEqual(refused.sqlstate, "LF002")

    def test_it_looks_through_causes_but_not_at_what_was_being_handled(self) -> None:
        stale = self.error_of("INSERT INTO fencepost_guard VALUES ('orders', 'payroll', 9)")
        wrapper = RuntimeError("saving failed")
        wrapper.__cause__ = stale
        later = RuntimeError("the retry failed")
        later.__context__ = stale
        self.assertIsInstance(refusal(wrapper), StaleToken)
        self.assertIsNone(refusal(later))

    def test_text_that_quotes_a_refusal_is_none(self) -> None:
        self.assertIsNone(refusal(self.error_of('SELECT * FROM "stale_token: LF001"')))
        self.assertIsNone(refusal(ValueError("stale_token: token 1 is too old")))

    def test_a_circle_of_causes_ends(self) -> None:
        error = ValueError()
        error.__cause__ = error
        self.assertIsNone(refusal(error))


class ArgumentsTest(unittest.TestCase):
    def test_mistakes_fail_before_the_block(self) -> None:
        lease = Lease("payroll")
        for kind, text, arguments in (
            (TypeError, "needs a Lease", ("payroll", "default")),
            (ValueError, "has slots", (Lease("payroll", slots=2), "default")),
            (TypeError, "must be a str", (lease, "default", ["orders"])),
            (ValueError, "must not be empty", (lease, "default", "")),
            (TypeError, "needs SQLAlchemy's Engine", (lease, object())),
        ):
            with self.subTest(text), self.assertRaisesRegex(kind, text), contextlib.ExitStack() as stack:
                stack.enter_context(fenced(*arguments))

    def test_the_package_imports_no_orm(self) -> None:
        program = "import sys; sys.modules.update(django=None, sqlalchemy=None, asgiref=None); from fencepost import *"
        subprocess.run([sys.executable, "-B", "-c", program], cwd=pathlib.Path(__file__).parents[1], check=True)


class StatementsTest(unittest.TestCase):
    def check(self, mysql: bool, texts: dict[Kind, list[str]]) -> None:
        for want, of_kind in texts.items():
            for sql in of_kind:
                with self.subTest(sql=sql[:80], mysql=mysql):
                    self.assertIs(classify(sql, mysql), want)

    def test_both_dialects(self) -> None:
        long_insert = "INSERT INTO t VALUES " + "('a;b'), " * 5000 + "('c')"
        texts = {
            Kind.PLAIN: ["SELECT 1;", "(SELECT 1)", "SELECT 'it''s; COMMIT'", 'SELECT "; COMMIT"', "SELECT 1 -- ; COMMIT", "SELECT 1 /* ; END */", long_insert],
            Kind.SETTING: ["SET TRANSACTION READ ONLY", "set a = 1; set b = 2"],
            Kind.SAVEPOINT_END: ["ROLLBACK TO SAVEPOINT s", "rollback work to s", "RELEASE SAVEPOINT s"],
            Kind.BEGIN: ["begin", "START TRANSACTION READ ONLY"],
            Kind.COMMIT: ["COMMIT", " commit work ;", "/* a */ -- b\nCOMMIT", ";COMMIT", "COMMIT AND NO CHAIN"],
            Kind.ROLLBACK: ["ROLLBACK", "rollback/**/work"],
            Kind.UNFENCEABLE: ["COMMIT AND CHAIN", "ROLLBACK AND CHAIN", "SELECT 1; COMMIT; SELECT 2", "BEGIN; SELECT 1", long_insert + "; COMMIT"],
        }
        self.check(False, texts)
        self.check(True, texts)

    def test_postgresql(self) -> None:
        texts = {
            Kind.PLAIN: ["DO $x$ BEGIN PERFORM 1; END $x$", r"SELECT E'\'; COMMIT'", "/* /* */ ; COMMIT */ SELECT 1", "SET a = 1; DELETE FROM t", "TRUNCATE t"],
            Kind.COMMIT: ["END"],
            Kind.ROLLBACK: ["ABORT"],
            Kind.UNFENCEABLE: [r"SELECT '\'; COMMIT", "SELECT a$b$; COMMIT; SELECT a$b$", "SELECT $1; END", "PREPARE TRANSACTION 'x'", "SELECT 1 # 2; END"],
        }
        self.check(False, texts)

    def test_mysql(self) -> None:
        texts = {
            Kind.PLAIN: [r"SELECT '\'; COMMIT'", "SELECT `;COMMIT`", "# ; COMMIT\nSELECT 1", "SET @a = f()", "CREATE TEMPORARY TABLE t (a int)"],
            Kind.OPAQUE: ["CALL p()", "EXECUTE s", "SELECT 1; SELECT 2"],
            Kind.COMMIT: ["/*!50000 COMMIT */"],
            Kind.UNFENCEABLE: [
                "TRUNCATE t",
                "CREATE TABLE t (a int)",
                "LOCK TABLES t WRITE",
                "SET a = 1, b = 2, c = 3, @@session.autocommit = 1",
                "XA BEGIN 'x'",
                "BEGIN NOT ATOMIC SELECT 1; END",
                "CALL p(); DELETE FROM t",
                "SELECT 1--1; COMMIT",
                "SELECT 2*/* ' */3; COMMIT",
            ],
        }
        self.check(True, texts)
