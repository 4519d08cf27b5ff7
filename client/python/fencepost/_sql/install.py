"""Installs the SQL guard in a test's database, for fencepost.testing."""

import subprocess

from .link import Link
from .refusal import mysql_number, sqlstate
from .scope import Database

_PRINT_SECONDS = 120  # the timeout for 'fencepost guard sql'
# The error codes for a missing table. On PostgreSQL, 3F000 means that its schema is missing.
_MYSQL_NO_SUCH_TABLE = 1146
_POSTGRES_NO_SUCH_TABLE = "42P01", "3F000"


def install_guard(database: Database, program: str) -> None:
    """Deletes the guard's watermarks, or installs the guard if it is missing. program is the path of the fencepost
    binary."""
    # The link runs statements without the fence. link.dbapi is its PEP 249 connection.
    with database.connect() as link:
        try:
            link.run("DELETE FROM fencepost_watermarks" if link.mysql else "DELETE FROM fencepost.watermarks")
        except Exception as error:
            if mysql_number(error) != _MYSQL_NO_SUCH_TABLE and sqlstate(error) not in _POSTGRES_NO_SUCH_TABLE:
                raise
            link.dbapi.rollback()  # end the transaction in which the DELETE has failed
            for statement in _statements(link, program):
                link.run(statement)
        link.dbapi.commit()


def _statements(link: Link, program: str) -> list[str]:
    """Returns the statements that install the guard, as the fencepost program prints them."""
    command = [program, "guard", "sql", "--dialect", link.dialect(), "--plain"]
    script = subprocess.check_output(command, encoding="utf-8", timeout=_PRINT_SECONDS)
    if link.mysql:
        return script.splitlines()  # with --plain, each line is one statement
    # Wrap the script in a single statement, because asyncpg accepts only one at a time.
    return [f"DO $install$ BEGIN EXECUTE $install_script${script}$install_script$; END $install$"]
