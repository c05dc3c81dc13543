"""Drives a client through its adapter program.

An adapter reads one JSON command per line, runs all commands concurrently, and prints one line for each:

    {"call": 7, "client": "c1", "op": "confirm", "args": {"id": "o-1"}, "timeout_ms": 500}
    {"call": 7, "ms": 3.2, "value": {"ok": true, "order": {...}}}
    {"call": 7, "ms": 3.2, "error": "api", "problem": {...}, "message": "..."}

`op` is a method of the client, or "open" to create one, or "abort" to abort a running call. Arguments and values
have the field names of the HTTP API. `error` is "api", "unavailable", "unknown", "cancelled", "argument" or "other".

A client that is opened with `hook` records its attempts, which the op "attempts" returns. With `"hook": "fail"`, the
hook throws. With `token_file`, the token is a callback that reads this file. With `traceparent`, the client's callback
for the trace context returns that value.

"open_view" gives a client its one view, which "wait_for_view" and "close_view" then use. "read_view" returns the view's
state, with the `sales` of the SKU `id` and its `best` offer in `currency`.
"""

import asyncio
import itertools
import json
import os
import shlex
import time
from collections.abc import Callable, Generator
from typing import IO, Any, Self

Json = dict[str, Any]
_ids = itertools.count(1)


def unique(prefix: str) -> str:
    return f"{prefix}-{next(_ids)}"


class Call:
    """A running call. Awaiting it gives its value, and fails the test if the call failed."""

    def __init__(self, command: Json) -> None:
        self.command = command
        self.started_at = time.monotonic()
        self.outcome: asyncio.Future[Json] = asyncio.get_running_loop().create_future()

    def __await__(self) -> Generator[Any, None, Any]:
        outcome = yield from self.outcome.__await__()
        assert "error" not in outcome, f"{self.command} failed: {outcome}"
        return outcome.get("value")

    async def fails(self, *kinds: str) -> Json:
        outcome = await self.outcome
        assert outcome.get("error") in kinds, f"{self.command} should fail with {kinds}, but gave {outcome}"
        return outcome

    async def is_rejected(self, code: str) -> Json:
        problem: Json = (await self.fails("api"))["problem"]
        assert problem["code"] == code, problem
        return problem


async def fails_unsent(start: Callable[[], Call]) -> Json:
    """The failure of a write that is retried until its deadline, and can never be sent.

    A retry may start just before the deadline, and count as possibly sent. That is rare, so a second call decides.
    """
    outcome = await start().fails("unavailable", "unknown")
    return outcome if outcome["error"] == "unavailable" else await start().fails("unavailable")


class Adapter:
    def __init__(self, name: str, process: asyncio.subprocess.Process, log: IO[str], command: str) -> None:
        self._command = command
        self.name = name
        self._process = process
        self._log = log
        self._calls: dict[int, Call] = {}
        self._reader = asyncio.create_task(self._read())

    @classmethod
    async def start(cls, name: str, command: str, env: dict[str, str], log: IO[str]) -> Self:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *shlex.split(command), stdin=pipe, stdout=pipe, stderr=log, env=env, limit=1 << 26
        )
        return cls(name, process, log, command)

    async def another(self, log: IO[str] | None = None, /, **env: str) -> Self:
        """A new process, which no other case uses. With `log`, its stderr goes to that file."""
        return await self.start(self.name, self._command, os.environ | env, log or self._log)

    async def stop(self) -> None:
        if self._process.returncode is None:
            self._process.kill()
        await self._process.wait()
        await self._reader

    def send(self, op: str, client: str, args: Json, timeout_ms: int | None = None) -> Call:
        assert self._process.stdin and not self._reader.done(), f"the adapter {self.name} has exited"
        command = {"call": next(_ids), "client": client, "op": op, "args": args}
        call = Call(command | ({"timeout_ms": timeout_ms} if timeout_ms else {}))
        self._calls[call.command["call"]] = call
        self._process.stdin.write(json.dumps(call.command).encode() + b"\n")
        return call

    async def open(self, nodes: list[str], **options: object) -> "Client":
        name = unique("client")
        await self.send("open", name, {"nodes": nodes, **options})
        return Client(self, name)

    async def _read(self) -> None:
        assert self._process.stdout
        try:
            async for line in self._process.stdout:
                if not line.startswith(b"{"):
                    # A language's runtime may print a warning on stdout.
                    print(f"{self.name}: {line.decode(errors='replace')}", end="", file=self._log, flush=True)
                    continue
                outcome = json.loads(line)
                self._finish(outcome["call"], outcome)
        finally:
            for number in list(self._calls):
                self._finish(number, {"error": "other", "message": "the adapter has exited", "ms": 0})

    def _finish(self, number: int, outcome: Json) -> None:
        future = self._calls.pop(number).outcome
        if not future.cancelled():
            future.set_result(outcome)


class Client:
    def __init__(self, adapter: Adapter, name: str) -> None:
        self._adapter = adapter
        self._name = name

    def __call__(self, op: str, resource: str | None = None, /, timeout_ms: int | None = None, **args: object) -> Call:
        return self._adapter.send(op, self._name, args | ({} if resource is None else {"id": resource}), timeout_ms)

    def grab(self, order_id: str, promotion_id: str = "P", quantity: int = 1, op: str = "grab", **others: Any) -> Call:
        items = [{"promotion_id": promotion_id, "quantity": quantity}]
        fields: Json = {"order_id": order_id, "pin": "alice", "ip": "203.0.113.9", "channel": "app", "items": items}
        return self(op, **(fields | others))

    def grab_or_wait(self, order_id: str, promotion_id: str = "P", **others: Any) -> Call:
        return self.grab(order_id, promotion_id, op="grab_or_wait", **others)
