"""Reads the types that the clients need from server/openapi.json."""

import json
import textwrap
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]

HERE = Path(__file__).parent
SCHEMAS: Json = json.loads((HERE / "../../server/openapi.json").read_text("utf-8"))["components"]["schemas"]
RELEASED: dict[str, dict[str, dict[str, str]]] = tomllib.loads((HERE / "released.toml").read_text("utf-8"))
NOTICE = "@generated from server/openapi.json by clients/generate/main.py. DO NOT EDIT."

CODES: list[str] = SCHEMAS["Problem"]["properties"]["code"]["x-extensible-enum"]
CHANGE_TYPES: list[str] = SCHEMAS["Change"]["properties"]["type"]["x-extensible-enum"]

# The fields that no client exposes: those of other routes, and those that a method sets or consumes.
OMITTED = {
    "AvailabilityList": "next",
    "Grab": "wait replace",
    "Granted": "status outcome",
    "Order": "status",
    "Promotion": "done stale",
    "Problem": "type title shards other_plan kept_by sheets guessed_encoding columns notes missing line outage",
    "SettleResult": "status",
    "Terms": "promotion_id quantity kind sku_ids",
    "Waiting": "status outcome",
}
# The terms are the fields that a new promotion and a change share.
SCHEMAS["Terms"] = SCHEMAS["NewPromotion"] | {"description": "The settings of a promotion that can be changed."}
# The clients add this field from a header.
SCHEMAS["Problem"]["properties"]["request_id"] = {"type": "string", "description": "Names the request in the logs."}

# The objects that a client both reads and sends.
SETTINGS = ["Limits", "Rate", "WaitingList"]
REQUESTS = ["Grab", "GrabItem", "Cancel", "OrderChange", "Terms", "NewPromotion"]
RESPONSES = [
    *("AddedUnits", "Item", "Refund", "Order", "Problem", "Draw", "Price", "Revenue", "Promotion", "Availability"),
    *("Kept", "Amount", "CallOff", "ChangeItem", "KeyHash", "PoolItem", "Change", "AvailabilityList"),
    *("PoolWarning", "Obstacle"),
]
# The results of a checkout. Only Java generates them.
RESULTS = ["Granted", "GrantedItem", "Waiting", "SettleResult", "SettledLine"]
# The schemas that the clients represent with the type of another schema.
SAME_TYPE = {"KeptItem": "GrabItem", "NewPrice": "Price", "DrawTime": "Draw"}


@dataclass(frozen=True)
class Field:
    name: str
    doc: str
    # "string", "integer", "boolean", "time", or the name of an object's schema.
    element: str
    # "list" or "map" of the element, or "" for a single one.
    container: str
    # Today's nodes always send it, or always need it.
    required: bool
    # Released nodes do too.
    always: bool
    nullable: bool
    minimum: int


def resolve(schema: Json) -> Json:
    """Replaces `anyOf: [X, null]` and references to simple types. An object gets its name as its type."""
    if "anyOf" in schema:
        return resolve(schema["anyOf"][0]) | {"nullable": True}
    if "$ref" in schema:
        name = schema["$ref"].rsplit("/", 1)[1]
        return {"type": SAME_TYPE.get(name, name)} if "properties" in SCHEMAS[name] else resolve(SCHEMAS[name])
    if isinstance(schema["type"], list):
        return schema | {"type": schema["type"][0], "nullable": True}
    return schema | {"type": "time"} if schema.get("format") == "date-time" else schema


def released_names(language: str, name: str, group: str = "fields") -> list[str]:
    return RELEASED[language].get(name, {}).get(group, "").split()


def declarations_of(language: str, name: str, derived: dict[str, str]) -> dict[str, str]:
    """The released fields in their order and with their released declarations, followed by the new ones."""
    released = RELEASED[language].get(name, {})
    names = released_names(language, name) + released_names(language, name, "not_compared")
    keys = [key.removesuffix("?") for key in names] + list(derived)
    if unknown := [key for key in keys if key not in released and key not in derived]:
        raise SystemExit(f"{name}.{unknown[0]} was released, but openapi.json lacks it")
    return {key: released.get(key) or derived[key] for key in keys}


def fields_of(name: str) -> dict[str, Field]:
    # Only TypeScript has recorded which fields the released nodes always send. The others have a `?`.
    released = released_names("typescript", name)
    fields = {}
    for key, schema in SCHEMAS[name]["properties"].items():
        if key in OMITTED.get(name, "").split():
            continue
        # An object without a name of its own is named after its field.
        value: Json = {"type": pascal_case(key)} if "properties" in schema else resolve(schema)
        container = {"array": "list", "object": "map"}.get(value["type"], "")
        element = resolve(value.get("items") or value["additionalProperties"]) if container else value
        if element["type"] not in ("string", "integer", "boolean", "time", *SETTINGS, *REQUESTS, *RESPONSES, *RESULTS):
            raise SystemExit(f"{name}.{key} has the type {element['type']}: add it to a list in {__file__}")
        required = key in SCHEMAS[name].get("required", ())
        fields[key] = Field(
            name=key,
            doc=schema.get("description", ""),
            element=element["type"],
            container=container,
            required=required,
            always=required and (not released or key in released),
            nullable=value.get("nullable", False),
            minimum=value.get("minimum", 0),
        )
    return fields


def doc_of(name: str) -> str:
    return str(SCHEMAS[name].get("description", ""))


def pascal_case(name: str) -> str:
    return "".join(word.capitalize() for word in name.split("_"))


def comment(text: str, prefix: str) -> list[str]:
    return textwrap.wrap(text, 112, initial_indent=prefix, subsequent_indent=prefix, break_on_hyphens=False)


def block_comment(text: str, indent: str) -> list[str]:
    """A documentation comment of Java or TypeScript."""
    lines = comment(text, f"{indent} * ")
    return [f"{indent}/**", *lines, f"{indent} */"] if len(lines) > 1 else [f"{indent}/** {text} */" for _ in lines]
