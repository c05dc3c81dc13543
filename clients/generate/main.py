"""Writes the clients' data types and error codes. With --check, fails if a file is outdated.

A field that was released keeps its declaration from released.toml. Any other field follows the rules below, which
make it optional. So a new field in openapi.json breaks no program.
"""

import html
import re
import sys
from collections.abc import Iterator

from model import (
    CHANGE_TYPES,
    CODES,
    HERE,
    NOTICE,
    RELEASED,
    REQUESTS,
    RESPONSES,
    SCHEMAS,
    SETTINGS,
    Field,
    block_comment,
    comment,
    doc_of,
    fields_of,
    pascal_case,
)

Lines = Iterator[str]

# ---- Go ----

GO_TYPES = {"string": "string", "integer": "int64", "boolean": "bool", "time": "time.Time", "GrabItem": "Units"}
GO_EMBEDS = {"NewPromotion": "Terms", "PromotionChange": "Terms", "Promotion": "NewPromotion", "ChangeItem": "Item"}
GO_DOCS = {
    "clear": 'Names the fields to remove, such as "ends_at" or "waiting_list".',
    "raw": "All fields as they were sent.",
}


def go_name(name: str) -> str:
    return re.sub(r"(Id|Ip|Tls)(?=s?$|[A-Z]|v6)", lambda word: word[0].upper(), pascal_case(name))


def go_declaration(field: Field, is_sent: bool) -> str:
    """An optional field is a pointer, unless its zero value can stand for its absence."""
    element = GO_TYPES.get(field.element, field.element)
    is_pointer = (field.nullable or not field.required) and field.element != "string" and field.minimum < 1
    prefix = {"list": "[]", "map": "map[string]", "": "*" if is_pointer else ""}[field.container]
    return prefix + element + (" omitempty" if is_sent and not field.required else "")


def go() -> Lines:
    yield f'// Code generated: {NOTICE}\n\npackage qiang\n\nimport (\n\t"encoding/json"\n\t"time"\n)'
    # Rate needs its own encoding, in rate.go.
    for schema in (name for name in REQUESTS + SETTINGS + RESPONSES if name != "Rate"):
        name, fields, embedded = GO_TYPES.get(schema, schema), fields_of(schema), GO_EMBEDS.get(schema)
        inherited = fields_of(embedded) if embedded else {}
        declarations = dict(RELEASED["go"].get(name, {}))
        for key in (key for key in fields if key not in inherited):
            declarations.setdefault(key, go_declaration(fields[key], schema not in RESPONSES))
        members = ["\t_ extensible", *([f"\t{embedded}"] if embedded else [])]
        for key, declaration in declarations.items():
            go_type, _, option = declaration.partition(" ")
            tag = {"": key, "omitempty": f"{key},omitempty", "-": "-"}[option]
            doc = comment(fields[key].doc if key in fields else GO_DOCS[key], "\t// ")
            members.append("\n".join([*doc, f'\t{go_name(key)} {go_type} `json:"{tag}"`']))
        zero = "" if schema in RESPONSES else " Optional fields are not sent while they have their zero value."
        yield from ("", *comment((doc_of(schema) + zero).strip(), "// "), f"type {name} struct {{")
        # Blank lines leave nothing for gofmt to align.
        yield from ("\n\n".join(members), "}")
    width = max(len(go_name(code)) for code in CODES)
    yield "\n// The error codes. A newer server may add others.\nconst ("
    yield from (f'\tCode{go_name(code):{width}} = "{code}"' for code in CODES)
    yield ")\n\nvar changeTypes = []string{"
    yield from (*(f'\t"{name}",' for name in CHANGE_TYPES), "}")


# ---- Python ----

PYTHON_TYPES = {"string": "str", "integer": "int", "boolean": "bool", "time": "datetime"}
# The classes of _base.py that have the methods.
PYTHON_BASES = {"Problem": "ProblemBase", "Price": "PriceBase", "Change": "ChangeBase"}


def python_declaration(field: Field, is_sent: bool) -> str:
    """Lists are tuples, so that frozen objects stay hashable."""
    element = PYTHON_TYPES.get(field.element, field.element)
    value = {"list": f"tuple[{element}, ...]", "map": f"Mapping[str, {element}]", "": element}[field.container]
    if field.always:
        return f"{value} | None" if field.nullable else value
    # A node omits an optional list when it is empty.
    is_empty_if_absent = field.container == "list" and not field.required and not is_sent
    return f"{value} = ()" if is_empty_if_absent else f"{value} | None = None"


def not_compared(declaration: str) -> str:
    """A response must still equal a value that a program builds from the released fields."""
    annotation, _, default = declaration.partition(" = ")
    return f"{annotation} = dataclasses.field(default={default}, compare=False)"


def python() -> Lines:
    yield f'# {NOTICE}\n"""The values of the API. States and codes are strings, because a newer server may add some."""'
    yield "\nfrom __future__ import annotations\n\nimport dataclasses\nfrom collections.abc import Mapping, Sequence"
    yield "from datetime import datetime\nfrom typing import TypedDict"
    yield "\nfrom ._base import ChangeBase, Json, Model, PriceBase, ProblemBase"
    for schema in [*SETTINGS, *RESPONSES, "Terms"]:
        name, fields = {"Terms": "PromotionTerms"}.get(schema, schema), fields_of(schema)
        released = RELEASED["python"].get(name, {})
        added = {key: python_declaration(fields[key], schema not in RESPONSES) for key in fields if key not in released}
        yield from ("\n", *comment(doc_of(schema), "# "))
        if schema == "Terms":
            yield f"class {name}(TypedDict, total=False):"
            added = {key: declaration.partition(" = ")[0] for key, declaration in added.items()}
        else:
            yield f"@dataclasses.dataclass(frozen=True, slots=True)\nclass {name}({PYTHON_BASES.get(name, 'Model')}):"
            if released and schema in RESPONSES:
                added = {key: not_compared(declaration) for key, declaration in added.items()}
            # Only the released fields have a position.
            added = {"_": "dataclasses.KW_ONLY"} | added if added else {}
        for key, declaration in (released | added).items():
            yield from comment(fields[key].doc if key in fields else "", "    #: ")
            yield f"    {key}: {declaration}"


def python_codes() -> Lines:
    yield f'# {NOTICE}\n"""The error codes and the types of changes."""\n\nfrom enum import StrEnum\n\n'
    yield 'class Code(StrEnum):\n    """The error codes. A newer server may add others."""\n'
    yield from (f'    {code.upper()} = "{code}"' for code in CODES)
    yield from ("\n\nCHANGE_TYPES = {", *(f'    "{name}",' for name in CHANGE_TYPES), "}")


# ---- TypeScript ----

TS_TYPES = {
    "integer": "number",
    "time": "string",
    "Grab": "GrabRequest",
    "GrabItem": "Units",
    "Terms": "PromotionTerms",
}
TS_EXTENDS = {"NewPromotion": "Terms", "PromotionChange": "Terms"}
TS_UNIONS = {
    "Channel": ["app", "wechat", "qq", "web"],
    "CancelReason": SCHEMAS["Cancel"]["properties"]["reason"]["enum"],
    "OrderState": SCHEMAS["Order"]["properties"]["state"]["enum"],
    "PromotionState": SCHEMAS["PromotionState"]["enum"],
    "ChangeType": CHANGE_TYPES,
    "ErrorCode": CODES,
}


def typescript_declaration(field: Field, is_request: bool) -> str:
    element = TS_TYPES.get(field.element, field.element)
    readonly = "readonly " if is_request else ""
    value = {"list": f"{readonly}{element}[]", "map": f"Record<string, {element}>", "": element}[field.container]
    return ("" if field.always else "? ") + value + (" | null" if field.nullable else "")


def typescript() -> Lines:
    yield f"// {NOTICE}\n// The bodies of the HTTP API, with its field names. Times are RFC 3339 strings.\n"
    yield "/** One of the known strings, or a value that a newer server has added. */"
    yield "export type Open<Known extends string> = Known | (string & {});"
    for name, values in TS_UNIONS.items():
        one_line = f"export type {name} = Open<" + " | ".join(f'"{value}"' for value in values) + ">;"
        lines = [f"export type {name} = Open<", *(f'  | "{value}"' for value in values), ">;"]
        yield from ("", one_line) if len(one_line) <= 120 else ("", *lines)
    for schema in REQUESTS + SETTINGS + RESPONSES:
        name, fields, base = TS_TYPES.get(schema, schema), fields_of(schema), TS_EXTENDS.get(schema)
        inherited = fields_of(base) if base else {}
        declarations = dict(RELEASED["typescript"].get(name, {}))
        for key in (key for key in fields if key not in inherited):
            declarations.setdefault(key, typescript_declaration(fields[key], schema in REQUESTS))
        yield from ("", *block_comment(doc_of(schema), ""))
        yield f"export interface {name}" + (f" extends {TS_TYPES[base]} {{" if base else " {")
        for key, declaration in declarations.items():
            yield from block_comment(fields[key].doc, "  ")
            yield f"  {key}?:{declaration[1:]};" if declaration.startswith("?") else f"  {key}: {declaration};"
        # A newer type of change may have any fields.
        yield "  [field: string]: unknown;\n}" if name == "Change" else "}"


# ---- Java ----

# The type of an element when it may be absent, and the method of JsonObject that reads it.
JAVA_READERS = {
    "string": ("String", "string"),
    "integer": ("Long", "longOrNull"),
    "boolean": ("Boolean", "flagOrNull"),
    "time": ("Instant", "time"),
}
JAVA_COLLECTIONS = {("list", "String"): "strings", ("map", "Long"): "numbers"}
JAVA_PRIMITIVES = {"Long": ("long", "number"), "Boolean": ("boolean", "flag")}


def java_reader(field: Field) -> tuple[str, str]:
    """The type of a field, and the expression that reads it."""
    key, is_object = f'"{field.name}"', field.element not in JAVA_READERS
    element, method = JAVA_READERS.get(field.element, (field.element, "object"))
    arguments = f"{key}, {element}::new" if is_object else key
    if field.container == "map":
        return f"Map<String, {element}>", f"json.object({key}, JsonObject::{JAVA_COLLECTIONS['map', element]})"
    if field.container == "list":
        read = f"json.{'objects' if is_object else JAVA_COLLECTIONS['list', element]}({arguments})"
        # A required list that is absent is unknown, rather than empty.
        return f"List<{element}>", f"json.has({key}) ? {read} : null" if field.required and not field.always else read
    if field.always and not field.nullable:
        element, method = JAVA_PRIMITIVES.get(element, (element, method))
    return element, f"json.{method}({arguments})"


def javadoc(text: str, indent: str) -> list[str]:
    return block_comment(re.sub(r"`(.*?)`", r"<code>\1</code>", html.escape(text, quote=False)), indent)


def java() -> Lines:
    yield f"// {NOTICE}\n\npackage qiang.client;\n"
    yield "import java.time.Instant;\nimport java.util.List;\nimport java.util.Map;\n"
    yield "/** Immutable objects with all fields of the API. Unlike the records, they can gain fields. */"
    yield "public final class Details {\n    private Details() {}"
    for name in SETTINGS + RESPONSES:
        yield from ("", *javadoc(doc_of(name), "    "), f"    public static final class {name} extends JsonView {{")
        if name in SETTINGS:
            yield f"        public static final {name} EMPTY = of(Map.of());\n"
        yield f"        {name}(JsonObject json) {{\n            super(json);\n        }}\n"
        yield "        /** Takes the fields as the HTTP API has them, for example in a test. */"
        yield f"        public static {name} of(Map<String, ?> fields) {{"
        yield f"            return new {name}(JsonObject.copyOf(fields));\n        }}"
        for field in fields_of(name).values():
            (java_type, read), title = java_reader(field), pascal_case(field.name)
            yield from ("", *javadoc(field.doc, " " * 8))
            yield f"        public {java_type} {title[0].lower()}{title[1:]}() {{"
            yield f"            return {read};\n        }}"
            if name in SETTINGS:
                yield f"\n        public {name} with{title}({JAVA_PRIMITIVES.get(java_type, [java_type])[0]} value) {{"
                yield f'            return new {name}(json.with("{field.name}", value));\n        }}'
        yield "    }"
    yield "}"


def java_codes() -> Lines:
    yield f"// {NOTICE}\n\npackage qiang.client;\n\n/** The error codes. A newer server may add others. */"
    yield "public final class Codes {"
    yield from (f'    public static final String {code.upper()} = "{code}";' for code in CODES)
    yield "\n    private Codes() {}\n}"


FILES = {
    "go/v2/types.go": go,
    "python/src/qiang/_types.py": python,
    "python/src/qiang/_codes.py": python_codes,
    "typescript/src/types.ts": typescript,
    "java/src/main/java/qiang/client/Details.java": java,
    "java/src/main/java/qiang/client/Codes.java": java_codes,
}


def main() -> None:
    for name, generate in FILES.items():
        path, text = HERE.parent / name, "\n".join(generate()) + "\n"
        if "--check" not in sys.argv:
            path.write_text(text, "utf-8")
        elif path.read_text("utf-8") != text:
            raise SystemExit(f"clients/{name} is outdated: run clients/check generate")


if __name__ == "__main__":
    main()
