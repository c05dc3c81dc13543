"""A mock payment provider. Like a real one, it has its own records, and shares no transaction with the shop.

Invariant: a reference is charged once, and an idempotency key is refunded once.
"""

import contextlib
import sqlite3

SCHEMA = """
CREATE TABLE IF NOT EXISTS charges (reference TEXT PRIMARY KEY, cents INTEGER NOT NULL, card TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS refunds (idempotency_key TEXT PRIMARY KEY, reference TEXT NOT NULL, cents INTEGER NOT NULL);
"""


class DeclinedError(Exception):
    """The card was not charged."""


class Provider:
    def __init__(self, path: str) -> None:
        self._path = path
        with contextlib.closing(sqlite3.connect(path)) as sql:
            sql.executescript(SCHEMA)

    def charge(self, reference: str, cents: int, card: str) -> str:
        """Returns the fingerprint of the card that has paid. The card "declined" is declined."""
        if card == "declined":
            raise DeclinedError
        with contextlib.closing(sqlite3.connect(self._path)) as sql, sql:
            sql.execute("INSERT OR IGNORE INTO charges VALUES (?, ?, ?)", (reference, cents, card))
            return "fp-" + str(sql.execute("SELECT card FROM charges WHERE reference = ?", (reference,)).fetchone()[0])

    def refund(self, reference: str, cents: int, idempotency_key: str) -> None:
        with contextlib.closing(sqlite3.connect(self._path)) as sql, sql:
            sql.execute("INSERT OR IGNORE INTO refunds VALUES (?, ?, ?)", (idempotency_key, reference, cents))
