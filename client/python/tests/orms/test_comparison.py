"""While its lease is held, a program sees and stores the same with the fence as without. SAMPLE_SEED chooses the sequences."""

import contextlib
import os
import random
import warnings
from typing import Any, NamedTuple
from unittest import mock

from fencepost import Lease
from fencepost._sql.link import Link

from .case import TTL, DatabaseTest
from .databases import on_each_database
from .operations import HALFWAY, operations_of, outcome
from .programs import PROGRAMS, AsyncSQLAlchemy, Django, Program, SQLAlchemy

ALL_SEEDS = range(6)
SEEDS = [int(os.environ["SAMPLE_SEED"]) % len(ALL_SEEDS)] if os.environ.get("SAMPLE_SEED") else ALL_SEEDS
TRANSACTIONS = 20
POSTGRES_STATE = """SELECT concat_ws(' ', current_setting('search_path'), current_setting('application_name'), current_setting('lock_timeout'),
    current_setting('idle_in_transaction_session_timeout'), current_setting('transaction_read_only'), txid_current_if_assigned(),
    (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()))"""
MYSQL_STATE = "SELECT concat_ws(' ', @tenant, @@innodb_lock_wait_timeout, @@autocommit, @@sql_mode)"


class Step(NamedTuple):
    mode: str  # autocommit, commit or rollback
    operations: list[str]
    number: int
    killed: bool = False  # the idle session is ended first


def sequence(names: list[str], seed: int) -> list[Step]:
    """It has every operation in auto-commit mode, and a sample of them in transactions."""
    rng = random.Random(seed)
    steps = [Step("autocommit", [name], rng.randint(1, 999)) for name in names]
    # In a transaction that has already failed, timing can decide which error these batches get.
    names = [name for name in names if not name.endswith(("a_malformed_row", "a_failing_source", "no_rows"))]
    steps += [Step(rng.choice(["commit", "rollback"]), rng.sample(names, 3), rng.randint(1, 999)) for _ in range(TRANSACTIONS)]
    steps += [Step(mode, ["create", "create"], 1, killed=True) for mode in ("autocommit", "commit")]
    for step in steps:  # if a transaction fails before its guard, the guard's error hides any other fault of later statements
        step.operations.sort(key=lambda name: name.startswith("SET nothing"))
    rng.shuffle(steps)
    return steps


def is_from_garbage_collector(warning: warnings.WarningMessage) -> bool:
    """Such a warning can come at any time, even before a filter for it is set."""
    return warning.category is ResourceWarning or str(warning.message).startswith("The garbage collector")


@on_each_database
class ComparisonTest(DatabaseTest):
    def setUp(self) -> None:
        super().setUp()
        self.administer("CREATE TABLE IF NOT EXISTS labels (label varchar(100) NOT NULL)")
        if not self.database.postgres:
            self.administer("DROP PROCEDURE IF EXISTS halfway", HALFWAY)
            self.administer("DROP PROCEDURE IF EXISTS cancel", "CREATE PROCEDURE cancel() KILL QUERY CONNECTION_ID()")

    def take(self, program: Program, step: Step) -> list[Any]:
        def work() -> None:
            with program.connected(atomic=step.mode != "autocommit"):
                seen.extend(outcome(operations[name], program, step.number) for name in step.operations)
                if step.mode == "rollback":
                    raise LookupError

        operations = operations_of(program)
        seen: list[Any] = []
        if step.killed:
            self.end_session(program.session_id())
        with warnings.catch_warnings(record=True) as warned:
            warnings.simplefilter("always")
            seen.append(outcome(work))
            if step.killed:
                program.recover()
        with self.admin.connect() as db:
            stored = [db.exec_driver_sql(f"SELECT * FROM {table} ORDER BY 1").all() for table in ("entries", "labels")]
        return [seen, [str(warning.message) for warning in warned if not is_from_garbage_collector(warning)], stored]

    def record(self, kind: type[Program], steps: list[Step], lease: Lease | None) -> list[Any]:
        self.administer("TRUNCATE entries RESTART IDENTITY" if self.database.postgres else "TRUNCATE entries", "DELETE FROM labels")
        self.administer("INSERT INTO entries (label, token) VALUES ('a', 0), ('b', 0), ('c', 0)")
        with contextlib.closing(kind(self.database)) as program:
            seen = program.run(lambda: [self.take(program, step) for step in steps], lease)
            state = program.run(lambda: program.ask(POSTGRES_STATE if program.postgres else MYSQL_STATE))
            session = program.run(program.session_id)
        self.wait_until_gone(session)  # with its locks
        return [*seen, state]

    def first_difference(self, kind: type[Program], steps: list[Step]) -> str:
        want = self.record(kind, steps, None)
        with Lease("payroll", ttl=TTL) as lease:
            got = self.record(kind, steps, lease)
        for step, without, within in zip([*steps, "the pool's next user"], want, got):
            if without != within:
                return f"{step}\nunfenced: {without}\n  fenced: {within}"
        return ""

    def compare(self, kind: type[Program]) -> None:
        with contextlib.closing(kind(self.database)) as program:
            names = list(operations_of(program))
        for seed in SEEDS:
            print(f"SAMPLE_SEED={seed}")
            if difference := self.first_difference(kind, sequence(names, seed)):
                self.fail(f"with SAMPLE_SEED={seed}: {difference}")

    def test_django(self) -> None:
        self.compare(Django)

    def test_sqlalchemy(self) -> None:
        self.compare(SQLAlchemy)

    def test_sqlalchemy_with_asyncio(self) -> None:
        self.compare(AsyncSQLAlchemy)

    def test_it_finds_a_planted_difference(self) -> None:
        steps = [Step("commit", ["create"], 1), Step("autocommit", ["create"], 2)]
        for kind in PROGRAMS:
            with self.subTest(kind.__name__), mock.patch.object(Link, "commit", Link.roll_back):  # the fence loses the write silently
                self.assertIn(str(steps[1]), self.first_difference(kind, steps))
