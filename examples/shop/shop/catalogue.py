"""The shop's products and their usual prices. qiang knows a product only by its SKU."""

from dataclasses import dataclass

CURRENCY = "CNY"


@dataclass(frozen=True)
class Product:
    sku: str
    title: str
    usual_cents: int
    # A limited release, which is never sold without a grant. qiang cannot tell the shop this while it is down.
    is_sale_only: bool = False


PRODUCTS = {
    product.sku: product
    for product in (
        Product("earbuds", "Wireless earbuds", 39_900),
        Product("speaker", "Portable speaker", 59_900),
        Product("smartwatch", "Smartwatch", 129_900),
        Product("lamp", "Desk lamp", 24_900),
        Product("cable", "Charging cable", 2_900),
        Product("mug", "Mug", 4_500),
        Product("sneakers", "Limited sneakers", 89_900, is_sale_only=True),
    )
}
