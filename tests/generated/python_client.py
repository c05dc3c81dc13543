"""Runs a sale through a client from openapi-python-client. Each request has only the fields that it needs."""

import importlib
import inspect
import json
import pkgutil
import sys
from io import BytesIO
from typing import TypeVar

from qiang_client import Client, api, models
from qiang_client.api.changes import read_changes
from qiang_client.api.cluster import take_snapshot
from qiang_client.api.configuration import get_config, put_config
from qiang_client.api.flows import read_flows
from qiang_client.api.grabs import batch, grab
from qiang_client.api.orders import cancel_order, change_order, confirm_order, download_orders, get_order, list_orders
from qiang_client.api.promotions import (
    call_off_promotion,
    change_promotion,
    create_promotion,
    delete_promotion,
    get_availability,
    get_promotion,
    get_timeline,
    import_promotions,
    list_promotions,
    preview_sheet,
    resume_promotion,
    stop_promotion,
)
from qiang_client.types import File

T = TypeVar("T")

# The event stream never ends. The other operations need a parameter, so they have their own calls.
NOT_CALLED_WITHOUT_ARGUMENTS = {"listen", "list_orders", "download_orders", "read_flows"}


def expect(kind: type[T], value: object) -> T:
    assert isinstance(value, kind), f"expected {kind.__name__}, got {value!r}"
    return value


def order(order_id: str) -> models.Grab:
    items = [models.GrabItem(promotion_id="tea", quantity=1)]
    return models.Grab(order_id=order_id, pin="alice", ip="203.0.113.9", channel="app", items=items)


def manage_a_promotion(client: Client) -> None:
    created = create_promotion.sync(client=client, body=models.NewPromotion(promotion_id="tea", quantity=2))
    assert len(expect(models.Promotion, created).channels) == 4
    change = models.PromotionChange(add_quantity=1, expected_version=1, payment_timeout_ms=2_592_000_000, ends_at=None)
    changed = expect(models.Promotion, change_promotion.sync("tea", client=client, body=change))
    assert (changed.remaining, changed.payment_timeout_ms) == (3, 2_592_000_000)
    assert expect(models.Promotion, stop_promotion.sync("tea", client=client)).state == "stopped"
    assert expect(models.Promotion, resume_promotion.sync("tea", client=client)).state == "active"
    assert expect(models.Promotion, get_promotion.sync("tea", client=client)).quantity == 2
    listed = expect(models.Promotions, list_promotions.sync(client=client, promotion_id=["tea", "unknown"]))
    assert [promotion.promotion_id for promotion in listed.promotions] == ["tea"]


def sell(client: Client) -> None:
    assert not expect(models.Granted, grab.sync(client=client, body=order("o-1"))).replayed
    assert not expect(models.Granted, grab.sync(client=client, body=order("o-2"))).replayed
    requests = [
        models.BatchRequest(grab=order("o-3")),
        models.BatchRequest(grab=order("o-4")),
        models.BatchRequest(confirm=models.BatchConfirm(order_id="o-2")),
    ]
    granted, refused, paid = expect(models.BatchResults, batch.sync(client=client, body=models.Batch(requests))).results
    assert (granted.status, refused.status, refused.code, paid.state) == (200, 409, "sold_out", "confirmed")
    assert expect(models.Problem, grab.sync(client=client, body=order("o-5"))).code == "sold_out"

    assert expect(models.Order, change_order.sync("o-1", client=client, body=models.OrderChange(pin="b"))).pin == "b"
    assert expect(models.Order, confirm_order.sync("o-1", client=client)).state == "confirmed"
    cancel = models.Cancel(reason=models.CancelReason.USER)
    assert expect(models.Order, cancel_order.sync("o-3", client=client, body=cancel)).state == "returned"
    assert expect(models.Order, get_order.sync("o-3", client=client)).reason == "user"


def read_the_sale(client: Client) -> None:
    assert len(expect(models.Orders, list_orders.sync(client=client, promotion_id="tea")).orders) == 3
    assert len(expect(str, download_orders.sync(client=client, promotion_id="tea")).splitlines()) == 4
    flows = expect(File, read_flows.sync(client=client, promotion_id="tea"))
    assert [json.loads(line)["type"] for line in flows.payload].count("granted") == 3
    changes = expect(models.Changes, read_changes.sync(client=client, order_id="o-3")).changes
    assert [change.type_ for change in changes or []] == ["order.granted", "order.returned"]
    assert expect(models.Availability, get_availability.sync(client=client, promotion_id="tea")).promotion_id == "tea"
    assert expect(models.Timeline, get_timeline.sync(client=client, promotion_id="tea")).promotion_id == "tea"


def transfer_files(client: Client) -> None:
    lines = b'{"promotion_id":"a","quantity":1}\n{"promotion_id":"b","quantity":1}\n'
    results = expect(File, import_promotions.sync(client=client, body=File(BytesIO(lines))))
    assert [json.loads(line)["outcome"] for line in results.payload] == ["created", "created"]
    sheet = preview_sheet.sync(client=client, body=File(BytesIO(b"promotion_id,quantity\nc,1\n")), time_zone="UTC")
    assert [row.outcome for row in expect(models.Sheet, sheet).rows] == ["valid"]
    assert expect(File, take_snapshot.sync(client=client)).payload.read(8) == b"QIANGBAK"


def configure(client: Client) -> None:
    config = expect(models.Config, get_config.sync(client=client))
    assert config.order_retention_ms > 2**31
    changed = put_config.sync(client=client, body=models.ConfigPut(version=config.version, degraded=True))
    assert expect(models.Config, changed).degraded


def call_every_plain_read(client: Client) -> None:
    """Imports the module of every operation, and calls each GET that needs no argument."""
    called = set()
    for found in pkgutil.walk_packages(api.__path__, f"{api.__name__}."):
        module, name = importlib.import_module(found.name), found.name.rpartition(".")[2]
        if found.ispkg or name in NOT_CALLED_WITHOUT_ARGUMENTS:
            continue
        parameters = inspect.signature(module._get_kwargs).parameters.values()
        if all(one.default is not one.empty for one in parameters) and module._get_kwargs()["method"] == "get":
            response = module.sync_detailed(client=client)
            assert response.status_code == 200 and response.parsed is not None, (name, response)
            called.add(name)
    assert {"get_cluster", "get_config_history", "metrics", "download_promotions"} <= called, called


def end_the_sale(client: Client) -> None:
    called_off = call_off_promotion.sync("tea", client=client, body=models.CallOff())
    assert expect(models.Promotion, called_off).confirmed == 2
    assert expect(models.Promotion, delete_promotion.sync("a", client=client)).state == "deleted"


def main() -> None:
    with Client(sys.argv[1], raise_on_unexpected_status=True) as client:
        manage_a_promotion(client)
        sell(client)
        read_the_sale(client)
        transfer_files(client)
        configure(client)
        call_every_plain_read(client)
        end_the_sale(client)


if __name__ == "__main__":
    main()
