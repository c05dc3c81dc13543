"""Prints the grabs per second of concurrent callers. Arguments: MODE URL PROMOTION CALLERS SECONDS."""

import asyncio
import sys
import time

import aiohttp
import httpx

import qiang


async def main(mode: str, url: str, promotion: str, callers: int, seconds: float) -> None:
    sent = 0
    async with (
        qiang.AsyncClient([url]) as client,
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=callers)) as session,
        httpx.AsyncClient(timeout=None, trust_env=False) as httpx_client,
    ):

        async def grab(order: str) -> bool:
            if mode == "client":
                result = await client.grab(
                    order_id=order, pin=order, ip="203.0.113.9", channel="app", items={promotion: 1}
                )
                return result.granted
            items = [{"promotion_id": promotion, "quantity": 1}]
            body = {"order_id": order, "pin": order, "ip": "203.0.113.9", "channel": "app", "items": items}
            if mode == "httpx":
                return "outcome" in (await httpx_client.post(f"{url}/v1/grabs", json=body)).json()
            async with session.post(f"{url}/v1/grabs", json=body) as response:
                return "outcome" in await response.json()

        async def caller(end: float) -> None:
            nonlocal sent
            while time.monotonic() < end:
                sent += 1
                if not await grab(f"{promotion}-{sent}"):
                    raise RuntimeError("a grab was not granted")

        async def measure() -> float:
            start, before = time.monotonic(), sent
            await asyncio.gather(*(caller(start + seconds) for _ in range(callers)))
            return (sent - before) / (time.monotonic() - start)

        await measure()  # The first round is the warm-up.
        print(round(await measure()), sent)


asyncio.run(main(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]), float(sys.argv[5])))
