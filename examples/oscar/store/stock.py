"""Deducts the real stock for a cart. Oscar itself allocates stock only when the order is placed.

Invariant: a stock record's allocation includes each cart's `deducted` units, because one transaction changes both.
"""

from datetime import datetime
from typing import Any

from django.db import transaction
from django.db.models.signals import pre_delete
from django.utils import timezone
from oscar.apps.partner import availability
from oscar.core.loading import get_model

from .models import Cart

StockRecord = get_model("partner", "StockRecord")


def with_own_units(info: Any, cart: Any) -> Any:
    """What a cart has already deducted counts as available to it."""
    if not (cart and info.stockrecord and (own := cart.deducted.get(info.stockrecord.partner_sku))):
        return info
    return info._replace(availability=availability.StockRequired(info.stockrecord.net_stock_level + own))


def deduct(cart: Any, lines: Any, until: datetime | None) -> bool:
    """Replaces the cart's deduction. Returns False if the warehouse lacks a unit, and then changes nothing."""
    wanted = {line.stockrecord.partner_sku: line.quantity for line in lines}
    with transaction.atomic():
        row = Cart.objects.filter(pk=cart.pk)
        own = row.select_for_update().get().deducted
        records = StockRecord.objects.select_for_update().filter(partner_sku__in=wanted | own).order_by("pk")
        changes = [(it, wanted.get(it.partner_sku, 0) - own.get(it.partner_sku, 0)) for it in records]
        if any(more > max(record.net_stock_level, 0) for record, more in changes):
            return False
        for record, more in changes:
            record.allocate(more)
        row.update(deducted=wanted, stock_until=until)
    return True


def give_back(cart: Any) -> None:
    deduct(cart, [], until=None)


def give_back_expired() -> None:
    due = Cart.objects.filter(stock_until__lte=timezone.now())
    if due.exists():
        with transaction.atomic():
            for cart in due.select_for_update():
                give_back(cart)


def give_back_deleted(instance: Any, **kwargs: Any) -> None:
    """A basket that gets a new order number needs the old number's stock."""
    give_back(instance)


pre_delete.connect(give_back_deleted, Cart)
