"""The two tables of the glue."""

from django.db import models


class Cart(models.Model):
    """What qiang adds to a basket. The row's id is the order number."""

    basket = models.ForeignKey("basket.Basket", models.CASCADE, related_name="carts")
    pin = models.CharField(max_length=64)
    # For each SKU, as it was shown: the promotion, the price in cents, and whether that price is the promotion's.
    quotes = models.JSONField(default=dict)
    # For each SKU, a promotion that had no unit for it. The view may still show it, so the line skips it.
    lost_sales = models.JSONField(default=dict)
    # The sale lines of the last preview with their SKUs, which qiang has granted.
    reserved = models.TextField()
    # The end of the preview page, which is before qiang's `pay_by`, and whether the shop has tried to move that.
    deadline = models.DateTimeField(null=True)
    is_extended = models.BooleanField(default=False)
    # The units of each SKU that the cart has taken from the real stock, and when it gives them back.
    deducted = models.JSONField(default=dict)
    stock_until = models.DateTimeField(null=True, db_index=True)


class SaleOrder(models.Model):
    """What qiang adds to a paid order with sale lines."""

    order = models.OneToOneField("order.Order", models.CASCADE)
    quotes = models.JSONField()
    # The first result of `settle`: the sold units of each promotion.
    sold = models.JSONField(null=True)
    # The unsold total of the sales whose sold units have another price than was charged. The job refunds it.
    overpaid_cents = models.PositiveBigIntegerField(default=0)
    # The job queue: how many payments and refunds the job has not seen yet.
    pending = models.PositiveIntegerField(default=1, db_index=True)
