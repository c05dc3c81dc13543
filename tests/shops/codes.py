"""Fails unless the example shops have a sentence for every refusal and every refund.

Run it as `examples/python shop tests/shops/codes.py`.
"""

import json
import re
from pathlib import Path

from shop.sentences import REFUNDS, REFUSALS

ROOT = Path(__file__).resolve().parents[2]
# The refusals of grabs and orders that a reserve never gets.
OF_OTHER_REQUESTS = {"waiting_list_full", "not_held", "open_orders", "ambiguous_order", "orders_moved"}
# The refusals that the manual lists under other headings.
OF_OTHER_SECTIONS = {"promotion_not_found", "order_not_found", "rate_limited", "unavailable"}
SHOP_REFUSALS = {
    *("missing_key", "not_on_sale", "out_of_stock", "stock_taken"),
    *("cart_too_large", "invalid_cart", "declined", "total_changed"),
}
SHOP_REFUNDS = {"out_of_stock", "taken_back", "cancelled_by_staff"}


def refusals_of_qiang() -> set[str]:
    manual = (ROOT / "docs/reference/errors.md").read_text("utf-8")
    section = manual.partition("\n## Grabs and orders\n")[2].partition("\n## ")[0]
    cells = re.findall(r"^\| \d{3} \| (.*?) \|", section, re.MULTILINE)
    return set(re.findall(r"`(\w+)`", " ".join(cells))) - OF_OTHER_REQUESTS | OF_OTHER_SECTIONS


def refunds_of_qiang() -> set[str]:
    schemas = json.loads((ROOT / "server/openapi.json").read_text("utf-8"))["components"]["schemas"]
    return set(schemas["UnsoldReason"]["x-extensible-enum"])


def check(table: str, sentences: dict[str, str], codes: set[str]) -> None:
    assert not codes - sentences.keys(), f"{table} in sentences.py lacks {codes - sentences.keys()}"
    assert not sentences.keys() - codes, f"{table} in sentences.py has the unknown codes {sentences.keys() - codes}"


if __name__ == "__main__":
    check("REFUSALS", REFUSALS, refusals_of_qiang() | SHOP_REFUSALS)
    check("REFUNDS", REFUNDS, refunds_of_qiang() | SHOP_REFUNDS)
    assert len(set(REFUNDS.values())) == len(REFUNDS), "two reasons for a refund share a sentence"
