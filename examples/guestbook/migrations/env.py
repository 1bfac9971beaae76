"""Runs the pending migrations in one transaction."""

import logging

from alembic import context

from database import engine

logging.basicConfig(level=logging.INFO, format="%(message)s")

with engine.begin() as db:
    context.configure(connection=db)
    context.run_migrations()
