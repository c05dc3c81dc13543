"""Finds the buyer's IP address, by which qiang's limits count. A proxy's address would make all buyers share a limit.

Invariant: a buyer cannot choose her address. She can send any X-Forwarded-For, so only what the proxies append counts.
"""

import ipaddress


def buyer_address(peer: str, forwarded_for: str, proxies: int) -> str:
    """Each of the shop's proxies appends the address of its own client to X-Forwarded-For."""
    hops = [*forwarded_for.split(","), peer]
    try:
        return str(ipaddress.ip_address(hops[-1 - proxies].strip()))
    except (IndexError, ValueError):
        # The request has not come through the proxies.
        return peer
