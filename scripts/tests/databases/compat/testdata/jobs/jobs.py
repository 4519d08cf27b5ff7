"""Jobs that were written for 0.3.0, and their relatives with a late write. It prints the outcome of each."""

import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import django
from django.conf import settings
from django.db import connection, models
from fencepost import Lease, LeaseLost, fenced
from sqlalchemy import create_engine, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

POSTGRES_PORT, MARIADB_PORT, DATABASE = sys.argv[1:]
TTL = 3600

postgres = create_engine(f"postgresql+psycopg://postgres@127.0.0.1:{POSTGRES_PORT}/{DATABASE}")
mariadb = create_engine(f"mysql+pymysql://root@127.0.0.1:{MARIADB_PORT}/{DATABASE}")
settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": DATABASE, "USER": "postgres", "HOST": "127.0.0.1", "PORT": POSTGRES_PORT}}
)
django.setup()


class Row(models.Model):
    label = models.TextField(primary_key=True)

    class Meta:
        app_label = "shop"
        db_table = "entries"


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "entries"
    id: Mapped[int] = mapped_column(primary_key=True)
    label: Mapped[str]


def ask(sql: str) -> list[Any]:
    with postgres.begin() as db:
        return list(db.scalars(text(sql)))


def process(item: str, lose: bool) -> None:
    with Lease(item, ttl=TTL) as lease, fenced(lease, connection, item):
        Row.objects.create(label=f"{item} begun")
        if lose:
            ask(f"SELECT fencepost_guard('{item}', '{item}', {lease.token + 1})")
        Row.objects.create(label="late" if lose else f"{item} done")


def lease_per_item() -> None:
    connection.cursor().execute("SET search_path = north, public; SELECT pg_advisory_lock(7)")
    Row.objects.bulk_create([Row("a"), Row("b")])
    rows = Row.objects.order_by("label").iterator(chunk_size=1)
    try:
        process(next(rows).label, lose=True)
    except LeaseLost:
        process("b", lose=False)
    assert "b done" not in ask("SELECT label FROM public.entries"), "the later row is in public"
    assert sorted(ask("SELECT label FROM north.entries")) == ["a", "a begun", "b", "b begun", "b done"]
    assert ask("SELECT pg_try_advisory_xact_lock(7)") == [False], "the lock is gone"
    assert [row.label for row in rows] == ["b"]


def late_item() -> None:
    process("c", lose=True)


def use() -> None:
    with Lease("use", ttl=TTL) as lease, fenced(lease, mariadb), mariadb.begin() as db:
        db.execute(text(f"USE {DATABASE}"))
        db.execute(text(f"/* job */ use `{DATABASE}`;"))
        db.execute(text("INSERT INTO entries (label) VALUES ('used')"))


def late_use() -> None:
    with Lease("use", ttl=TTL) as lease, fenced(lease, mariadb), mariadb.begin() as db:
        db.execute(text("USE mysql"))
        db.execute(text(f"INSERT INTO {DATABASE}.entries (label) VALUES ('late')"))


def order_from_worker() -> tuple[Session, Order]:
    def job() -> tuple[Session, Order]:
        with Lease("worker", ttl=TTL) as lease, fenced(lease, postgres):
            session = Session(postgres)
            order = Order(label="ordered")
            session.add(order)
            session.commit()
            return session, order

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(job).result()


def worker() -> None:
    session, order = order_from_worker()
    with session:
        assert order.id > 0


def late_worker() -> None:
    session, order = order_from_worker()
    with session:
        order.label = "late"
        session.commit()


for run in late_item, lease_per_item, worker, late_worker, use, late_use:
    with ThreadPoolExecutor(1) as caller:
        error = caller.submit(run).exception()
    print(f"{run.__name__}:", f"{type(error).__name__}: {error}" if error else "ok")
