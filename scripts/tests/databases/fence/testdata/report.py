"""Replaces the table report. It knows nothing of fencepost."""

import pandas
import sqlalchemy

engine = sqlalchemy.create_engine("postgresql+psycopg2://")
report = pandas.read_sql("SELECT sum(n) AS total FROM orders", engine)
report.to_sql("report", engine, if_exists="replace", index=False)
