"""The three tables of the glue."""

from django.db import models


class Quote(models.Model):
    """The sale and the price at which a basket has a product. It stays when the basket becomes an order."""

    basket = models.ForeignKey("basket.Basket", models.CASCADE, related_name="quotes")
    product = models.ForeignKey("catalogue.Product", models.CASCADE)
    promotion_id = models.CharField(max_length=128)
    cents = models.PositiveIntegerField()

    class Meta:
        unique_together = ("basket", "product")


class Outbox(models.Model):
    """An order to compare with qiang's."""

    number = models.CharField(max_length=128)


class Position(models.Model):
    """The one row with the position in the change feed."""

    cursor = models.CharField(max_length=32, default="0")
    history = models.CharField(max_length=32, null=True)
