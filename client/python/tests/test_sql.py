"""What fenced and refusal do without a database server. The tests with the ORMs are in orms/."""

import contextlib
import json
import pathlib
import pickle
import sqlite3
import subprocess
import sys
import unittest

from fencepost import GuardSetupError, Lease, LeaseLost, StaleToken, fenced, refusal
from fencepost._sql.effects import only_reads
from fencepost._sql.sessiontext import _BUILT_IN, changes_session
from fencepost._sql.statements import Kind, classify, lock_or_snapshot

from .servers import ROOT

SCHEMA = ROOT / "guard" / "schema" / "sqlite.sql"
STATEMENTS = ROOT / "testdata" / "sql" / "statements.json"
LOCKS = STATEMENTS.with_name("locks.json")
VERDICTS = {  # see testdata/sql/README.md
    Kind.PLAIN: ["plain"],
    Kind.SETTING: ["setting", "set_transaction", "set_read_only"],
    Kind.OPAQUE: ["may_end", "several"],
    Kind.AMBIGUOUS: ["ambiguous"],
    Kind.SAVEPOINT_END: ["release_savepoint", "rollback_to_savepoint"],
    Kind.BEGIN: ["begin"],
    Kind.COMMIT: ["commit"],
    Kind.ROLLBACK: ["rollback"],
    Kind.UNFENCEABLE: ["may_end_midway", "begin_with_settings", "commit_and_chain", "rollback_and_chain", "unfenceable"],
}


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
    def test_statements_get_the_verdicts_that_all_languages_share(self) -> None:
        cases = json.loads(STATEMENTS.read_bytes())["cases"]
        self.assertTrue(cases)
        for case in cases:
            for mysql in {"postgres": [False], "mysql": [True], "both": [False, True]}[case["dialect"]]:
                kind = classify(case["text"], mysql)
                self.assertIn(case["verdict"], VERDICTS[kind], f"{case['text']!r} with mysql={mysql}")

    def test_a_change_to_the_session_is_found_as_in_all_languages(self) -> None:
        file = json.loads(STATEMENTS.with_name("sessions.json").read_bytes())
        self.assertTrue(file["cases"])
        for case in file["cases"]:
            spread = [gap + case["text"].replace(" ", gap) + gap for gap in file["gaps"]]
            for text in case["text"], *map(str.upper, spread), *map(str.lower, spread):
                self.assertEqual(changes_session(text, case["dialect"] == "mysql"), case["changes"], text)

    def test_the_built_ins_are_those_of_all_languages(self) -> None:
        words = STATEMENTS.with_name("builtins.txt").read_text().split()
        self.assertEqual(_BUILT_IN.pattern, "|".join(words))

    def test_comments_dont_decide_whether_a_query_only_reads(self) -> None:
        for mysql in False, True:
            self.assertTrue(only_reads("/* for update */ SELECT a FROM t", mysql))
            self.assertFalse(only_reads("SELECT pay -- count\n(7)", mysql))
        self.assertFalse(only_reads("SELECT 'a\\', '#', pay(7)", mysql=True))

    def test_a_lock_before_the_snapshot_is_found_as_in_all_languages(self) -> None:
        cases = json.loads(LOCKS.read_bytes())["cases"]
        self.assertTrue(cases)
        for case in cases:
            self.assertEqual(lock_or_snapshot(case["text"]).name.lower(), case["first"], repr(case["text"]))

    def test_only_ascii_is_white_space(self) -> None:
        for letter in "\u00a0", "\u0085", "\u2003", "\u3000":
            with self.subTest(ascii(letter)):
                # The $a$ belongs to the name before it, and so begins no string.
                self.assertIs(classify(f"SELECT 1 AS {letter}$a$; COMMIT; SELECT 1 AS b$a$", mysql=False), Kind.UNFENCEABLE)
                self.assertIs(classify(f"SELECT 1 --{letter} FROM t; COMMIT", mysql=True), Kind.UNFENCEABLE)
                for function in f"my{letter}count", f"count{letter}", f"{letter}count":
                    self.assertFalse(only_reads(f"SELECT {function}(1)", mysql=False))
                    self.assertTrue(changes_session(f"SELECT {function}(1)", mysql=False))

    def test_a_long_text_is_read_to_its_end(self) -> None:
        long_insert = "INSERT INTO t VALUES " + "('a;b'), " * 5000 + "('c')"
        for mysql in False, True:
            self.assertIs(classify(long_insert, mysql), Kind.PLAIN)
            self.assertIs(classify(long_insert + "; COMMIT", mysql), Kind.UNFENCEABLE)

    def test_a_final_semicolon_hides_no_statement(self):
        self.assertIs(classify(r"SET @a = 'O\'B';", True), Kind.SETTING)
