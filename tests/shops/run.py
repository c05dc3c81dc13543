"""Drives an example shop through the scenarios in a random order, and kills it and qiang's leader.

Run it as `examples/python shop tests/shops/run.py shop`. The last word can also be `oscar`.
"""

import argparse
import asyncio
import contextlib
import json
import os
import random
import ssl
import tempfile
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

from qiang import AsyncClient

from buyers import Buyer, OscarBuyer, ShopBuyer
from network import Network
from scenarios import (
    NEED_COUPONS,
    NEED_FEED,
    NEED_NAMED_SALES,
    NEED_NOTICES,
    QUICK_SCENARIOS,
    RETENTION_MS,
    RETENTION_SCENARIOS,
    SCENARIOS,
    SHOP_TOKEN_SCENARIOS,
    Scenario,
)
from stage import WITHIN_S, Stage, eventually

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
BUYERS: dict[str, type[Buyer]] = {"shop": ShopBuyer, "oscar": OscarBuyer}
# The shop is killed in one of this many scenarios.
SCENARIOS_PER_KILL = 6


def chosen(scenarios: Iterable[Scenario], arguments: argparse.Namespace) -> list[Scenario]:
    buyer = BUYERS[arguments.shop]
    impossible = (set() if buyer.FEED else NEED_FEED) | (set() if buyer.GETS_NOTICES else NEED_NOTICES)
    impossible |= (set() if buyer.NAMES_SALES else NEED_NAMED_SALES) | (set() if buyer.CREATE_COUPON else NEED_COUPONS)
    return [it for it in scenarios if it not in impossible and arguments.only in it.__name__]


async def play(stage: Stage, leader: int, scenarios: list[Scenario], arguments: argparse.Namespace) -> None:
    chance = random.Random(arguments.seed)
    chance.shuffle(scenarios)
    # A fault waits for the next payment, so none is planned for the last scenarios.
    early = range(len(scenarios) * 2 // 3 or 1)
    shop_kills, leader_kill = chance.sample(early, len(scenarios) // SCENARIOS_PER_KILL), chance.choice(early)
    await stage.start_shop()
    assert "Charging cable" in await stage.visitor.catalogue()
    for number, scenario in enumerate(scenarios):
        print(scenario.__name__, flush=True)
        stage.kills_shop |= number in shop_kills
        if number == leader_kill:
            stage.leader_to_kill = leader
        await scenario(stage)
        await stage.end_scenario()
    await eventually(stage.compare_everything)
    print(f"the books agree after {len(scenarios)} scenarios with seed {arguments.seed}")


@contextlib.asynccontextmanager
async def staged(shop: str, port: int, size: int, config: str | None = None) -> AsyncIterator[tuple[Stage, int]]:
    """Starts a cluster of this size. Yields its stage, and the process id of its leader."""
    async with contextlib.AsyncExitStack() as stack:
        folder, binary = stack.enter_context(tempfile.TemporaryDirectory()), os.environ["QIANG_BINARY"]
        command = [binary, "demo", f"--nodes={size}", f"--base-port={port}", "-o", "json"]
        demo = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        stack.push_async_callback(demo.wait)
        stack.callback(demo.terminate)
        assert demo.stdout
        nodes = json.loads(await demo.stdout.readline())["nodes"]
        if config:
            command = [binary, "config", "set", config, "--yes", f"--server={nodes[0]['http']}"]
            setter = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.DEVNULL)
            assert await setter.wait() == 0
        urls, network = [f"http://{node['http']}" for node in nodes], Network()
        qiang = await stack.enter_async_context(AsyncClient(urls, timeout=WITHIN_S))
        command = [f"{EXAMPLES}/{shop}/run", *[f"--qiang={await network.route_to(url)}" for url in urls]]
        # The shop's own sales must not start during a scenario.
        command.append("--starts-in=43200")
        stage = Stage(command, BUYERS[shop], port + size, folder, qiang, network)
        stack.push_async_callback(stage.close)
        # Node 1 leads a demo cluster.
        yield stage, nodes[0]["pid"]


async def play_alone(scenario: Scenario, shop: str, port: int) -> None:
    async with staged(shop, port, 1, f"{RETENTION_SCENARIOS[scenario]}={RETENTION_MS}") as (stage, _):
        await stage.start_shop()
        await scenario(stage)
        print(f"{scenario.__name__} has passed", flush=True)


def token_in(folder: str, name: str) -> str:
    return Path(f"{folder}/cluster/{name}.token").read_text().strip()


async def start_node_with_tokens(stack: contextlib.AsyncExitStack, folder: str, port: int) -> tuple[str, AsyncClient]:
    """The node has the tokens of `qiang init`. Returns its URL, and an admin's client."""
    binary, quiet = os.environ["QIANG_BINARY"], asyncio.subprocess.DEVNULL
    command = [binary, "init", f"{folder}/cluster", "--node=a=127.0.0.1"]
    assert await (await asyncio.create_subprocess_exec(*command, stdout=quiet, stderr=quiet)).wait() == 0

    command = [binary, "serve", "--bootstrap", f"--data-dir={folder}/data"]
    command += [f"--listen=127.0.0.1:{port}", f"--peer-listen=127.0.0.1:{port + 100}"]
    settings = os.environ | {"QIANG_HTTP__TOKENS": f"@{folder}/cluster/tokens"}
    node = await asyncio.create_subprocess_exec(*command, env=settings, stderr=quiet)
    stack.push_async_callback(node.wait)
    stack.callback(node.terminate)

    url = f"http://127.0.0.1:{port}"
    qiang = await stack.enter_async_context(AsyncClient([url], token=token_in(folder, "admin"), timeout=WITHIN_S))
    # The client retries until the node is ready.
    await qiang.create_promotion("ready", quantity=1)
    return url, qiang


async def play_with_shop_token(scenarios: list[Scenario], shop: str, port: int) -> None:
    """The demo has no tokens and no TLS, so this uses the tokens and the certificates of `qiang init`."""
    async with contextlib.AsyncExitStack() as stack:
        folder, network = stack.enter_context(tempfile.TemporaryDirectory()), Network()
        url, qiang = await start_node_with_tokens(stack, folder, port)
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(f"{folder}/cluster/127.0.0.1/node.pem", f"{folder}/cluster/127.0.0.1/node.key")
        command = [
            "env",
            f"QIANG_TOKEN={token_in(folder, 'shop')}",
            f"QIANG_CA={folder}/cluster/authority.pem",
            f"{EXAMPLES}/{shop}/run",
            f"--qiang={await network.route_to(url, tls)}",
        ]
        stage = Stage(command, BUYERS[shop], port + 1, folder, qiang, network)
        stack.push_async_callback(stage.close)
        await stage.start_shop()
        for scenario in scenarios:
            print(f"{scenario.__name__}, with shop.token", flush=True)
            await scenario(stage)
            await stage.end_scenario()
        await eventually(stage.compare_everything)


async def main(arguments: argparse.Namespace) -> None:
    print(f"seed {arguments.seed}")
    shuffled = chosen(QUICK_SCENARIOS if arguments.quick else SCENARIOS, arguments) * arguments.rounds
    alone = [] if arguments.quick else chosen(RETENTION_SCENARIOS, arguments)
    with_shop_token = chosen(SHOP_TOKEN_SCENARIOS, arguments)
    assert shuffled or alone or with_shop_token, f"no scenario of this shop has {arguments.only!r} in its name"
    if shuffled:
        async with staged(arguments.shop, arguments.port, 4) as (stage, leader):
            await play(stage, leader, shuffled, arguments)
    if with_shop_token:
        await play_with_shop_token(with_shop_token, arguments.shop, arguments.port)
    # These mostly wait, so they run side by side, each on two ports.
    async with asyncio.TaskGroup() as tasks:
        for number, scenario in enumerate(alone):
            tasks.create_task(play_alone(scenario, arguments.shop, arguments.port + 2 * number))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shop", choices=BUYERS)
    parser.add_argument("--seed", type=int, default=os.environ.get("TEST_SEED", "1"))
    parser.add_argument("--rounds", type=int, default=1, help="how often each scenario runs")
    parser.add_argument("--quick", action="store_true", help="run only a few scenarios")
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the scenarios with this in their names")
    parser.add_argument("--port", type=int, default=27600, help="the first of five ports; peers use 100 more")
    asyncio.run(main(parser.parse_args()))
