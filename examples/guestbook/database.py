"""The connection to PostgreSQL, and the columns that this version uses."""

import os

import sqlalchemy as sa

# The ping replaces connections that a restart of the database has closed.
engine = sa.create_engine(os.environ["DATABASE_URL"], pool_pre_ping=True, connect_args={"connect_timeout": 10})

entries = sa.table("entries", sa.column("id"), sa.column("message"), sa.column("words"))
