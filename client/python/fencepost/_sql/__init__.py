"""The adapters for SQLAlchemy and Django. They call the SQL guard in each transaction of a `with fenced(...)` block.

- The "job" is the program's code in the block. A "scope" (scope.py) stands for one block. The scope outlives its block,
  so that leftover tasks and connections can be refused.
- To "guard" a transaction is to call the SQL guard in it, before the job's first statement (guard.py).
- A "fence" (fence.py) follows the transactions of one connection, and guards them. In auto-commit mode, it wraps each
  statement in a transaction of its own.
- The "driver" is the database library below the ORM, such as psycopg. A "link" (link.py) wraps a driver's connection.
- A "tainted" connection may have settings or locks that a refused job could not undo, so it must be closed
  (discard.py).
- A transaction is "suspended" if it had only read at the start or end of a block, and the fence has rolled it back
  without telling the ORM.

"MySQL" includes MariaDB. README.md lists the ORMs' hooks, and docs/internals/sql-guard.md has the rules of all
adapters."""
