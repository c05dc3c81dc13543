"""Lets the conformance suite drive a Python client. The protocol is in ../../conformance/adapters.py.

The argument is "async" or "blocking".
"""

import asyncio
import dataclasses
import json
import os
import ssl
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from typing import Any

import qiang

IS_BLOCKING = sys.argv[1] == "blocking"
CONVERSIONS: dict[str, Any] = {
    **dict.fromkeys(("items", "take"), lambda items: {item["promotion_id"]: item["quantity"] for item in items}),
    "waiting_list": lambda fields: qiang.WaitingList(**fields),
    "draw": lambda fields: qiang.Draw(datetime.fromisoformat(fields["at"])),
    "limits": lambda fields: qiang.Limits(**fields),
    "rate": lambda fields: qiang.Rate(**fields),
    "price": lambda fields: (
        qiang.Price(**fields)
        if "original_cents" in fields
        else qiang.Price.single(fields["promotion_cents"], fields["currency"])
    ),
    "after": lambda fields: qiang.FeedPosition(**fields),
    **dict.fromkeys(("starts_at", "ends_at", "pay_by", "pay_before"), datetime.fromisoformat),
}

clients: dict[str, Any] = {}
views: dict[str, Any] = {}
attempts: dict[str, list[dict[str, Any]]] = {}
running: dict[int, asyncio.Task[None]] = {}
threads = ThreadPoolExecutor(1024)


def open_client(client: str, args: dict[str, Any]) -> Any:
    def on_attempt(attempt: qiang.Attempt) -> None:
        assert args["hook"] != "fail", "the hook fails on purpose"
        attempts.setdefault(client, []).append(dataclasses.asdict(attempt) | {"duration_ms": attempt.duration_s * 1000})

    options: dict[str, Any] = {name: args[name] for name in ("token", "cancel_abandoned") if name in args}
    options |= {name: args[f"{name}_ms"] / 1000 for name in ("timeout", "hedge_delay") if f"{name}_ms" in args}
    if "token_file" in args:
        options["token"] = Path(args["token_file"]).read_text
    if "hook" in args:
        options["on_attempt"] = on_attempt
    if "traceparent" in args:
        options["traceparent"] = lambda: args["traceparent"]
    if "ca" in args:
        options["ssl"] = ssl.create_default_context(cafile=args["ca"])
        # This is the default from Python 3.13 on.
        options["ssl"].verify_flags |= ssl.VERIFY_X509_STRICT
    return (qiang.Client if IS_BLOCKING else qiang.AsyncClient)(args["nodes"], **options)


async def in_thread(function: Any, *args: Any, **kwargs: Any) -> Any:
    return await asyncio.wrap_future(threads.submit(function, *args, **kwargs))


async def collect(iterator: Any, count: int | None) -> list[Any]:
    values: list[Any] = []
    while len(values) != count:
        value = await (in_thread(next, iterator, None) if IS_BLOCKING else anext(iterator, None))
        if value is None:
            break
        values.append(value)
    return values


async def use_view(op: str, client: str, args: dict[str, Any]) -> Any:
    if op == "open_view":
        views[client] = clients[client].sales_view(args["channel"])
        return None
    view = views[client]
    if op == "close_view":
        return view.close()
    if op == "wait_for_view":
        seconds = args["wait_ms"] / 1000
        return await (in_thread(view.wait_until_fresh, seconds) if IS_BLOCKING else view.wait_until_fresh(seconds))
    state = {"loaded": view.loaded, "stale": view.stale, "error": str(view.error or ""), "time": view.server_time}
    return state | {"sales": view.sales(args["id"]), "best": view.best_offer(args["id"], args["currency"])}


async def execute(command: dict[str, Any]) -> Any:
    op, args = command["op"], command["args"]
    if op == "abort":
        return running[args["call"]].cancel()
    if op == "open":
        clients[command["client"]] = open_client(command["client"], args)
        return None
    if op == "attempts":
        return attempts.get(command["client"])
    if op.endswith("_view"):
        return await use_view(op, command["client"], args)
    if op == "confirm_in_another_loop":
        return await in_thread(asyncio.run, clients[command["client"]].confirm(args["id"]))
    if op == "run_worker":
        worker = [sys.executable, str(Path(__file__).with_name(args["program"])), args["url"]]
        done = await in_thread(subprocess.run, worker, capture_output=True, text=True, timeout=50)
        return {"status": done.returncode, "output": done.stdout + done.stderr}
    names_skus = op.startswith("grab") and any("sku_ids" in item for item in args["items"])
    if names_skus or (op in ("reserve", "settle", "confirm") and "items" in args):
        args["items"] = [qiang.Line(**item) for item in args["items"]]
    elif op != "merge_promotion":
        args = {name: CONVERSIONS[name](v) if name in CONVERSIONS and v is not None else v for name, v in args.items()}
    if "timeout_ms" in command:
        args["timeout"] = command["timeout_ms"] / 1000
    method = getattr(clients[command["client"]], op)
    if op == "changes":
        count = args.pop("count", None)
        feed = method(**args)
        return {"changes": await collect(feed, count), "position": feed.position}
    if op.startswith("list_"):
        return await collect(method(**args), None)
    ids = [args.pop("id")] if "id" in args else []
    result = await (in_thread(method, *ids, **args) if IS_BLOCKING else method(*ids, **args))
    if op in ("reserve", "grab", "grab_or_wait"):
        assert bool(result) == result.granted
        return {"granted": result.granted, "waiting": isinstance(result, qiang.Waiting), **dataclasses.asdict(result)}
    if op in ("confirm", "cancel", "abandon", "change_order"):
        return {"ok": result.ok, **dataclasses.asdict(result)}
    return result


def to_json(value: Any) -> Any:
    return value.isoformat() if isinstance(value, datetime) else dataclasses.asdict(value)


async def serve(command: dict[str, Any]) -> None:
    start = time.monotonic()
    outcome: dict[str, Any]
    try:
        outcome = {"value": await execute(command)}
    except qiang.ApiError as error:
        outcome = {"error": "api", "problem": error.problem, "message": str(error), "request_id": error.request_id}
    except asyncio.CancelledError:
        outcome = {"error": "cancelled"}
    except Exception as error:
        kinds = {qiang.UnavailableError: "unavailable", qiang.OutcomeUnknownError: "unknown", ValueError: "argument"}
        outcome = {"error": kinds.get(type(error), "other"), "message": f"{error!r} {error}"}
        outcome["request_id"] = error.request_id if isinstance(error, qiang.QiangError) else None
    del running[command["call"]]
    outcome |= {"call": command["call"], "ms": (time.monotonic() - start) * 1000}
    print(json.dumps(outcome, default=to_json), flush=True)


async def main() -> None:
    lines = asyncio.StreamReader(limit=1 << 24)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        command = json.loads(line)
        running[command["call"]] = asyncio.create_task(serve(command))
    os._exit(0)


asyncio.run(main())
