"""Fences the transactions of SQLAlchemy and Django with the SQL guard."""
