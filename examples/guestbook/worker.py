"""Counts the words of new entries in the background."""

import logging
import signal
import sys
import time

from sqlalchemy.exc import OperationalError

from database import engine, entries


def count_words() -> None:
    pending = entries.select().where(entries.c.words.is_(None)).limit(100).with_for_update(skip_locked=True)
    with engine.begin() as db:
        for entry in db.execute(pending).all():
            db.execute(entries.update().where(entries.c.id == entry.id).values(words=len(entry.message.split())))


def main() -> None:
    # The first process of a container ignores signals that have no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    while True:
        try:
            count_words()
        except OperationalError as error:
            logging.warning("the database is unavailable: %s", error.orig)
        time.sleep(1)


if __name__ == "__main__":
    main()
