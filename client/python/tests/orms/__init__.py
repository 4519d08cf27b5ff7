"""Tests fenced with what only Python's ORMs and drivers have. scripts/tests/databases has the scenarios that all languages share."""

from ..servers import need

need("django", "sqlalchemy", "greenlet")
