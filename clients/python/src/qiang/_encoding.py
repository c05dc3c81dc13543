"""Encodes bodies, paths and queries. A request that cannot be encoded fails before it joins a batch."""

import dataclasses
import json
import re
from collections.abc import Mapping
from datetime import datetime
from urllib.parse import quote, urlencode

from ._base import Json
from ._errors import invalid_request
from ._types import Draw

# The limit of one request and of a whole batch. It is well below the node's limit of 1 MiB.
REQUEST_BYTES_MAX = 256 * 1024
UNRESERVED = re.compile("[A-Za-z0-9._~-]*")


def _to_json(value: object) -> object:
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise ValueError(f"the time {value} has no time zone")
        return value.isoformat(timespec="milliseconds")
    if isinstance(value, Draw):
        return {"at": value.at}
    if isinstance(value, Mapping):
        return dict(value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        # An older node rejects a field that it does not know, even if its value is null.
        return without_none(**{field.name: getattr(value, field.name) for field in dataclasses.fields(value)})
    raise TypeError(f"a {type(value).__name__} cannot be sent as JSON")


_encoder = json.JSONEncoder(separators=(",", ":"), allow_nan=False, check_circular=False, default=_to_json)


def encode(body: Json) -> str:
    """The result is ASCII, so its length is its size in bytes."""
    text = _encoder.encode(body)
    if len(text) > REQUEST_BYTES_MAX:
        raise invalid_request("the request is larger than 256 KiB")
    return text


def encode_items(items: Mapping[str, int]) -> list[Json]:
    return [{"promotion_id": promotion_id, "quantity": quantity} for promotion_id, quantity in items.items()]


def without_none(**fields: object) -> Json:
    return {name: value for name, value in fields.items() if value is not None}


def segment(resource_id: str) -> str:
    # URL parsers remove the segments "." and "..", so the request would reach another route.
    if resource_id in ("", ".", ".."):
        raise invalid_request(f'"{resource_id}" is not a valid id')
    return quote(resource_id, safe="")


def query(**parameters: object) -> str:
    """A sequence repeats its parameter, and None leaves it out."""
    pairs = []
    for name, value in parameters.items():
        # Most ids need no escaping, and `urlencode` would be a large part of the cost of a shared read.
        if type(value) is str and UNRESERVED.fullmatch(value):
            pairs.append(f"{name}={value}")
        elif value is not None:
            parameter = {name: _to_json(value) if isinstance(value, datetime) else value}
            if encoded := urlencode(parameter, doseq=True, quote_via=quote):
                pairs.append(encoded)
    return "&".join(pairs)
