"""The two tables of the glue."""

from django.db import models


class Cart(models.Model):
    """What qiang adds to a basket. The row's id is the order number."""

    basket = models.ForeignKey("basket.Basket", models.CASCADE, related_name="carts")
    pin = models.CharField(max_length=64)
    # The promotion and the price in cents of each SKU, as they were shown.
    quotes = models.JSONField(default=dict)
    # The sale lines of the last preview, which qiang has granted, and their deadline.
    reserved = models.TextField()
    pay_by = models.DateTimeField(null=True)


class SaleOrder(models.Model):
    """What qiang adds to a paid order with sale lines."""

    order = models.OneToOneField("order.Order", models.CASCADE)
    quotes = models.JSONField()
    # The first result of `settle`: the sold units of each promotion.
    sold = models.JSONField(null=True)
    # The job queue: how many payments and refunds the job has not seen yet.
    pending = models.PositiveIntegerField(default=1, db_index=True)
