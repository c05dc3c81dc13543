"""A small storefront with flash sales on qiang. Start reading at offers.py and checkout.py."""
