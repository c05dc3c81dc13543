"""A small storefront that sells one product through qiang. Start reading at checkout.py."""
