"""A mock payment provider. Like a real one, it has its own records, and shares no transaction with the shop.

Invariant: repeating a call moves no further money.
"""

import contextlib
import sqlite3

SCHEMA = """
CREATE TABLE IF NOT EXISTS payments (
    order_id TEXT PRIMARY KEY,
    paid_cents INTEGER NOT NULL,
    refunded_cents INTEGER NOT NULL CHECK (refunded_cents <= paid_cents)
)
"""


class Provider:
    def __init__(self, path: str) -> None:
        self._path = path
        self._execute(SCHEMA)

    def charge(self, order_id: str, cents: int) -> None:
        self._execute("INSERT OR IGNORE INTO payments VALUES (?, ?, 0)", order_id, cents)

    def refund_up_to(self, order_id: str, cents: int) -> None:
        """Refunds the difference between `cents` and the order's earlier refunds."""
        self._execute("UPDATE payments SET refunded_cents = max(refunded_cents, ?) WHERE order_id = ?", cents, order_id)

    def _execute(self, statement: str, *values: object) -> None:
        with contextlib.closing(sqlite3.connect(self._path)) as sql, sql:
            sql.execute(statement, values)
