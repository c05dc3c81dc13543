"""Gateways, request ids, the hook and the token callback, against mocks."""

import asyncio
import json
import re
import ssl
import time
import tomllib
from functools import partial
from pathlib import Path

from adapters import fails_unsent, unique
from cases_mock import PROMOTION
from fixture import Fixture, expect
from mock_node import Request, problem

VERSION = tomllib.loads((Path(__file__).parents[2] / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# Each would prove a refusal, or that nothing was done, if a node had sent it.
GATEWAY_ERRORS = [(400, "invalid_request"), (401, "unauthorised"), (404, "order_not_found"), (408, "request_timeout")]
GATEWAY_ERRORS += [(409, "order_returned"), (429, "rate_limited"), (503, "unavailable")]


async def test_the_error_of_a_gateway_is_an_unknown_outcome_and_never_a_refusal(t: Fixture) -> None:
    for status, code in GATEWAY_ERRORS:
        gateway = await t.mock()
        body = problem(status, code) | {"type": "about:blank"}
        # This wait would pass the deadline, so a call that may be retried fails at once too.
        gateway.handler = partial(Request.respond, status=status, body=body, retry_after="3600")
        c = await t.client(gateway)
        await c.grab("o").fails("unknown")
        await c("confirm", "o").fails("unknown")
        outcome = await c("get_order", "o").fails("api", "unavailable")
        assert outcome["error"] == "unavailable" or (status != 404 and not outcome["problem"]["code"]), outcome


async def test_a_change_is_not_repeated_after_any_response_of_a_gateway(t: Fixture) -> None:
    gateway = await t.mock()
    c = await t.client(gateway)
    for status, code in [*GATEWAY_ERRORS, (200, "maintenance")]:
        call = c("merge_promotion", "P", add_quantity=10)
        (await gateway.next()).respond(status, {"code": code, "message": "from the gateway"})
        await call.fails("unknown")
    assert len(gateway.requests) == len(GATEWAY_ERRORS) + 1


async def test_the_notice_of_a_gateway_is_not_an_empty_list(t: Fixture) -> None:
    gateway = await t.mock()
    call = (await t.client(gateway))("list_orders")
    (await gateway.next()).respond(200, {"code": "maintenance"})
    (await gateway.next()).respond(200, {"orders": [{"order_id": "o", "state": "held", "items": []}], "next": None})
    assert [order["order_id"] for order in await call] == ["o"]


async def test_a_gateway_may_add_a_prefix_and_frame_its_responses_in_any_way(t: Fixture) -> None:
    gateway, body = await t.mock(), json.dumps(PROMOTION | {"title": "茶"}, ensure_ascii=False).encode()
    c = await t.client(gateway.url + "/qiang/")
    # The chunks split a character.
    chunks = b"".join(b"%X;note=1\r\n%b\r\n" % (len(part), part) for part in (body[:-3], body[-3:]))
    ok, length = b"HTTP/1.1 200 OK\r\n", b"Content-Length: %d\r\n\r\n" % len(body)
    for raw, closes, is_complete in (
        (ok + b"Transfer-Encoding: chunked\r\n\r\n" + chunks + b"0\r\nTrailing: 1\r\n\r\n", False, True),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + ok + length + body, False, True),
        (ok + b"Connection: close\r\n" + length + body, True, True),
        (b"HTTP/1.0 200 OK\r\n\r\n" + body, True, True),
        (ok + b"Content-Length: 999\r\n\r\n" + body, True, False),
        (ok + b"Content-Length: -1\r\n\r\n" + body, True, False),
    ):
        # This request is never repeated, so a retry cannot hide a fault.
        call = c("stop_promotion", "P")
        while (request := await gateway.next()).path == "/qiang/readyz":
            request.respond(200, "")
        assert request.path == "/qiang/v1/promotions/P/stop", request.path
        for piece in (raw[:16], raw[16:-1], raw[-1:]):
            await asyncio.sleep(0.01)
            request.write(piece)
        if closes:
            request.drop()
        if is_complete:
            expect(await call, title="茶")
        else:
            await call.fails("unknown")


async def test_large_requests_and_responses_reuse_one_tls_connection(t: Fixture) -> None:
    for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(t.secure.certificate, t.secure.certificate.with_suffix(".key"))
        tls.maximum_version = version
        # An idle client's probe may open another connection. So if the machine stalls, the setup is repeated.
        for _ in range(5):
            mock, start = await t.mock(tls), time.monotonic()
            mock.handler = lambda request: request.respond(200, PROMOTION | json.loads(request.body))
            c = await t.client(mock, ca=str(t.secure.authority))
            for title in ("0123456789" * 10_000, "short"):
                expect(await c("merge_promotion", "P", title=title), title=title)
            if time.monotonic() - start < 2:
                break
        assert mock.connections == 1


async def test_requests_name_the_client_and_its_version(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = Request.succeed
    await (await t.client(mock)).grab("o")
    language = t.adapter.name.partition("_")[0]
    assert mock.requests[0].headers["user-agent"] == f"qiang-{language}/{VERSION}"


async def test_errors_and_refusals_carry_the_id_of_their_last_request(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock)

    def last_id() -> str:
        return mock.requests[-1].headers["x-request-id"]

    for status, code, kind in ((400, "invalid_request", "api"), (503, "unavailable", "unavailable")):
        mock.handler = partial(Request.reject, status=status, code=code, retry_after="3600")
        for call in (partial(c.grab, "o"), partial(c, "get_promotion", "P")):
            outcome = await call().fails(kind)
            assert outcome["request_id"] == last_id() and last_id() in outcome["message"], outcome
    mock.handler = lambda request: request.results(problem(409, "sold_out"))
    expect(await c.grab("o"), code="sold_out", request_id=last_id())
    # A gateway has replaced the id, so the node has logged this one.
    mock.handler = lambda request: request.reject(403, "forbidden", x_request_id="replaced")
    expect(await c.grab("o").fails("api"), request_id="replaced", problem={"request_id": "replaced"})
    mock.handler = None
    silent = c.grab("o", timeout_ms=1000)
    await mock.next()
    expect(await silent.fails("unknown"), request_id=last_id())
    ids = {request.headers["x-request-id"] for request in mock.requests}
    assert len(ids) == len(mock.requests) and all(re.fullmatch("[0-9a-f-]{32,36}", one) for one in ids), ids


async def test_requests_carry_a_valid_trace_context(t: Fixture) -> None:
    valid = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
    for traceparent, expected in ((valid, valid), (f"{valid}\n{valid}", None)):
        mock = await t.mock()
        c = await t.client(mock, traceparent=traceparent)
        mock.handler = Request.succeed
        await c.grab("o")
        mock.handler = lambda request: request.respond(200, PROMOTION)
        await c("get_promotion", "P")
        assert [request.headers.get("traceparent") for request in mock.requests] == [expected, expected]


async def test_the_hook_reports_each_attempt(t: Fixture) -> None:
    dead, first, second = t.dead_node(), await t.mock(), await t.mock()
    first.handler = Request.drop
    second.handler = lambda request: request.results(problem(409, "sold_out"))
    c = await t.client(dead, first, second, hook="record")
    await c.grab("o")
    second.handler = lambda request: request.respond(200, PROMOTION)
    await c("stop_promotion", "P")
    ids = [request.headers["x-request-id"] for request in (*first.requests, *second.requests)]
    attempts = await c("attempts")
    expected = [
        {"operation": "grab", "node": dead, "outcome": "not_executed", "status": 0, "code": ""},
        {"operation": "grab", "node": first.url, "outcome": "unknown", "status": 0, "request_id": ids[0]},
        {"node": second.url, "outcome": "rejected", "status": 409, "code": "sold_out", "request_id": ids[1]},
        {"operation": "POST /v1/promotions/{id}/stop", "outcome": "success", "status": 200, "request_id": ids[2]},
    ]
    expect({"attempts": attempts}, attempts=expected)
    assert all(attempt["duration_ms"] > 0 for attempt in attempts), attempts


async def test_the_hook_names_the_node_that_stayed_silent(t: Fixture) -> None:
    mock = await t.mock()
    c = await t.client(mock, hook="record")
    await c.grab("o", timeout_ms=1000).fails("unknown")
    (attempt,) = await c("attempts")
    expect(attempt, node=mock.url, outcome="unknown")


async def test_a_hook_that_throws_does_not_change_the_result(t: Fixture) -> None:
    mock = await t.mock()
    mock.handler = Request.succeed
    c = await t.client(mock, hook="fail")
    expect(await c.grab("o"), granted=True)
    expect(await c("confirm", "o"), ok=True)


async def test_a_token_from_a_callback_rotates_without_a_new_client(t: Fixture) -> None:
    mock, file = await t.mock(), t.folder / unique("token")
    mock.handler = Request.succeed
    c = await t.client(mock, token_file=str(file))
    # The callback throws, and then it returns an invalid token.
    await fails_unsent(lambda: c.grab("o", timeout_ms=200))
    file.write_text("secret\n")
    assert "secret" not in (await fails_unsent(lambda: c.grab("o", timeout_ms=200)))["message"]
    for token in ("first", "second"):
        file.write_text(token)
        await c.grab("o")
    assert [request.headers["authorization"] for request in mock.requests] == ["Bearer first", "Bearer second"]
