"""Fails if a program that constructs, matches or compares the released classes would."""

import inspect
import pickle

import qiang

# The positional parameters of each class. Those after the bar have a default.
RELEASED = {
    "Line": "promotion_id quantity | total_cents currency",
    "AddedUnits": "quantity price_cents currency at",
    "Item": "promotion_id quantity price_cents currency | added",
    "Order": ("order_id state pin ip channel items granted_at pay_by closed_at reason | position draw_entry served"),
    "Problem": "status code detail | field promotion_id remaining order orders version oldest history key",
    "Limits": "| per_order per_pin per_ip unpaid_per_pin ipv6_prefix per_key period_ms unpaid_counts_cancels",
    "Rate": "window_ms | attempts per_pin per_ip",
    "WaitingList": "max",
    "Draw": "at | commitment seed",
    "Price": "original_cents promotion_cents currency",
    "Promotion": (
        "promotion_id kind title sku_ids starts_at ends_at limits rate payment_timeout_ms channels "
        "price quantity added remaining held confirmed granted returned state current_price_cents "
        "version created_at | waiting_list draw pools available waiting"
    ),
    "Availability": (
        "promotion_id state remaining price_state current_price_cents currency starts_at ends_at "
        "server_time | available"
    ),
    "ChangeItem": "promotion_id quantity released price_cents currency | taken added",
    "Change": (
        "cursor type at order_id promotion_id pin reason paid pay_by items raw | draw_entry served by "
        "order_ids handed_over_ids received_ids"
    ),
}

for name, expected in RELEASED.items():
    parameters = inspect.signature(getattr(qiang, name)).parameters.values()
    required = [one.name for one in parameters if one.default is one.empty]
    positional = [one.name for one in parameters if one.kind is one.POSITIONAL_OR_KEYWORD]
    assert required == expected.partition("|")[0].split(), f"{name} requires {required}"
    assert positional == expected.replace("|", " ").split(), f"{name} takes {positional}"

# Frozen values without a list can be set members.
hash(qiang.Item.from_json({"promotion_id": "P", "quantity": 1, "pools": ["hall"]}))
hash((qiang.WaitingList(1), qiang.Limits(1, 2), qiang.Rate(1000, 5), qiang.Price(2, 1, "CNY")))
# A line is one too, whatever holds its SKUs. A string is one SKU.
lines = {qiang.Line("P", 1, sku_ids=sku_ids) for sku_ids in (["watch"], ("watch",), "watch")}
assert [line.sku_ids for line in lines] == [("watch",)]

# Values that 0.7.1 has pickled, such as a cart in a session, have no SKUs.
PICKLED = b"ccopy_reg\n_reconstructor\n(cqiang\n%b\nc__builtin__\nobject\nNtR(l%bb."
old_line = pickle.loads(PICKLED % (b"Line", b"VP\naI2\naI900\naVCNY\na"))
assert {old_line} == {qiang.Line("P", 2, 900, "CNY")}
for class_name in (b"Problem", b"Refusal"):
    assert pickle.loads(PICKLED % (class_name, b"I409\naVsold_out\naV\na" + b"Na" * 15)).sku_id is None
assert pickle.loads(pickle.dumps(lines)) == lines

# A value that was read equals one that was built from the released fields.
item = {"promotion_id": "P", "quantity": 1, "refunded_cents": 0, "pools": ["hall"]}
assert {qiang.Item.from_json(item)} == {qiang.Item("P", 1, None, None)}
assert qiang.Refusal.from_json(409, {"code": "sold_out", "request_id": "r"}) == qiang.Refusal(409, "sold_out", "")
# Settings differ by their newer options too.
assert qiang.WaitingList(1) != qiang.WaitingList(1, strict=True)
