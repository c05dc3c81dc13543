"""Writes Java's classes, one in each file. They read their fields from JSON, so a new field breaks no program."""

import html
import re
import textwrap
from collections.abc import Callable, Iterator
from functools import partial

from model import (
    CODES,
    NOTICE,
    RELEASED,
    RESPONSES,
    RESULTS,
    SETTINGS,
    Field,
    block_comment,
    doc_of,
    fields_of,
    pascal_case,
)

Lines = Iterator[str]

FOLDER = "java/src/main/java/qiang/client"
HEADER = f"// {NOTICE}\n\npackage qiang.client;\n"
IMPORTS = ["java.time.Instant", "java.util.HashMap", "java.util.List", "java.util.Map"]

# The classes that are not named after their schema. A name with a dot is that of a nested class.
NAMES = {
    "ChangeItem": "Change.Item",
    "Granted": "Grant",
    "GrantedItem": "Grant.Item",
    "Item": "Order.Item",
    "SettleResult": "Settlement",
    "SettledLine": "Line",
}
# Programs build lines, so `Line` is a record, and is not generated.
SCHEMAS = {NAMES.get(schema, schema): schema for schema in SETTINGS + RESPONSES + RESULTS if schema != "SettledLine"}
INTERFACES = {"Grant": "GrabResult", "Order": "OrderResult", "Waiting": "GrabOrWaitResult"}

# The members that do not follow from a field.
MEMBERS = {
    "Change": """
        /** A copy of all fields as they were sent. */
        public Map<String, Object> raw() {
            return json.copy().toMap();
        }""",
    "Limits": """
        public static final Limits NONE = of(Map.of());

        /** Adds a limit for each value of the key with this name, such as {@code card}. */
        public Limits withPerKey(String name, long units) {
            Map<String, Long> keys = new HashMap<>(perKey());
            keys.put(name, units);
            return withPerKey(keys);
        }""",
    "Price": """
        /** Takes the amounts of one unit. */
        public Price(long originalCents, long promotionCents, String currency) {
            this(new JsonObject(
                    Map.of("original_cents", originalCents, "promotion_cents", promotionCents, "currency", currency)));
        }

        /** A price without a higher original price. */
        public static Price single(long cents, String currency) {
            return new Price(cents, cents, currency);
        }""",
    "Rate": """
        /** Limits all callers together. */
        public Rate(long windowMs, long attempts) {
            this(new JsonObject(Map.of("window_ms", windowMs, "attempts", attempts)));
        }

        /** Starts a rate that limits only single callers, such as {@code Rate.window(1000).withPerPin(3)}. */
        public static Rate window(long windowMs) {
            return of(Map.of("window_ms", windowMs));
        }""",
    "Waiting": """
        @Override
        public String code() {
            return Codes.ORDER_WAITING;
        }""",
    "WaitingList": """
        /** Lets up to {@code max} orders wait for units. */
        public WaitingList(long max) {
            this(new JsonObject(Map.of("max", max)));
        }""",
}

# The type of an element when it may be absent.
BOXED_TYPES = {"string": "String", "integer": "Long", "boolean": "Boolean", "time": "Instant"}
PRIMITIVES = {"Long": "long", "Boolean": "boolean"}
# How a JsonObject reads each type that is not a generated class.
READERS = {
    "String": "json.string",
    "Long": "json.longOrNull",
    "long": "json.number",
    "int": "(int) json.number",
    "Boolean": "json.flagOrNull",
    "boolean": "json.flag",
    "Instant": "json.time",
    "List<String>": "json.strings",
    "Map<String, Long>": "json.numbers",
    "Map<String, String>": "json.texts",
}


def element_of(field: Field) -> str:
    return BOXED_TYPES.get(field.element) or NAMES.get(field.element, field.element)


def type_of(field: Field) -> str:
    element = element_of(field)
    single = PRIMITIVES.get(element, element) if field.always and not field.nullable else element
    return {"list": f"List<{element}>", "map": f"Map<String, {element}>", "": single}[field.container]


def reader_of(field: Field, java_type: str) -> str:
    """The expression that reads a field."""
    key, element = f'"{field.name}"', element_of(field)
    if field.element in BOXED_TYPES:
        read = f"{READERS[java_type]}({key})"
    else:
        method = {"list": "objects", "": "object"}[field.container]
        read = f"json.{method}({key}, {element}::{'new' if element in SCHEMAS else 'of'})"

    # A required list that is absent is unknown, rather than empty.
    may_be_unknown = field.container == "list" and field.required and not field.always
    return f"json.has({key}) ? {read} : null" if may_be_unknown else read


def javadoc(text: str) -> list[str]:
    return block_comment(re.sub(r"`(.*?)`", r"<code>\1</code>", html.escape(text, quote=False)), "")


def indented(lines: Lines) -> str:
    return textwrap.indent("\n".join(lines), "    ")


def accessors(name: str, field: Field) -> Lines:
    java_type = RELEASED["java"].get(name, {}).get(field.name) or type_of(field)
    title = pascal_case(field.name)
    accessor = title[0].lower() + title[1:]
    yield from ("", *javadoc(field.doc))
    yield f"public {java_type} {accessor}() {{\n    return {reader_of(field, java_type)};\n}}"

    # Jackson, and other tools that follow JavaBeans, find only getters with such a name.
    yield f"\npublic {java_type} get{title}() {{\n    return {accessor}();\n}}"

    if name in SETTINGS:
        yield f"\npublic {name} with{title}({PRIMITIVES.get(java_type, java_type)} value) {{"
        yield f'    return new {name}(json.with("{field.name}", value));\n}}'


def members(name: str) -> Lines:
    simple_name = name.rpartition(".")[2]
    yield f"{simple_name}(JsonObject json) {{\n    super(json);\n}}"
    if name in MEMBERS:
        yield textwrap.dedent(MEMBERS[name])
    yield "\n/** Takes the fields as the HTTP API has them, for example in a test. */"
    yield f"public static {simple_name} of(Map<String, ?> fields) {{"
    yield f"    return new {simple_name}(JsonObject.copyOf(fields));\n}}"

    for field in fields_of(SCHEMAS[name]).values():
        yield from accessors(name, field)
    for nested in (it for it in SCHEMAS if it.startswith(f"{name}.")):
        yield from ("", *declaration(nested))


def declaration(name: str) -> Lines:
    outer, _, simple_name = name.rpartition(".")
    modifiers = "public static final" if outer else "public final"
    interface = f" implements {INTERFACES[name]}" if name in INTERFACES else ""
    yield from javadoc(doc_of(SCHEMAS[name]))
    yield f"{modifiers} class {simple_name} extends JsonView{interface} {{"
    yield from (indented(members(name)), "}")


def source(name: str) -> Lines:
    code = "\n".join(declaration(name))
    yield HEADER
    yield from (f"import {it};" for it in IMPORTS if re.search(rf"\b{it.rpartition('.')[2]}(<| \w+\()", code))
    yield from ("", code)


def codes() -> Lines:
    yield f"{HEADER}\n/** The error codes. A newer server may add others. */"
    yield "public final class Codes {"
    yield from (f'    public static final String {code.upper()} = "{code}";' for code in CODES)
    yield "\n    private Codes() {}\n}"


FILES: dict[str, Callable[[], Lines]] = {
    f"{FOLDER}/Codes.java": codes,
    **{f"{FOLDER}/{name}.java": partial(source, name) for name in SCHEMAS if "." not in name},
}
