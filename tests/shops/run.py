"""Drives an example shop through the scenarios in a random order, and kills it and qiang's leader.

Run it as `examples/python shop tests/shops/run.py shop`. The last word can also be `oscar`.
"""

import argparse
import asyncio
import contextlib
import json
import os
import random
import tempfile
from pathlib import Path

from qiang import AsyncClient

from buyers import Buyer, OscarBuyer, ShopBuyer
from network import Network
from scenarios import QUICK_SCENARIOS, SCENARIOS
from stage import WITHIN_S, Stage, eventually

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
BUYERS: dict[str, type[Buyer]] = {"shop": ShopBuyer, "oscar": OscarBuyer}
# The shop is killed in one of this many scenarios.
SCENARIOS_PER_KILL = 6


async def play(stage: Stage, leader: int, arguments: argparse.Namespace) -> None:
    scenarios = (QUICK_SCENARIOS if arguments.quick else SCENARIOS) * arguments.rounds
    chance = random.Random(arguments.seed)
    chance.shuffle(scenarios)
    # A fault waits for the next payment, so none is planned for the last scenarios.
    early = range(len(scenarios) * 2 // 3)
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


async def main(arguments: argparse.Namespace) -> None:
    print(f"seed {arguments.seed}")
    async with contextlib.AsyncExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        command = [os.environ["QIANG_BINARY"], "demo", f"--base-port={arguments.port}", "-o", "json"]
        demo = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        stack.push_async_callback(demo.wait)
        stack.callback(demo.terminate)
        assert demo.stdout
        nodes = json.loads(await demo.stdout.readline())["nodes"]
        urls, network = [f"http://{node['http']}" for node in nodes], Network()
        qiang = await stack.enter_async_context(AsyncClient(urls, timeout=WITHIN_S))
        command = [f"{EXAMPLES}/{arguments.shop}/run", *[f"--qiang={await network.route_to(url)}" for url in urls]]
        stage = Stage(command, BUYERS[arguments.shop], arguments.port + len(nodes), folder, qiang, network)
        stack.push_async_callback(stage.close)
        # Node 1 leads a demo cluster.
        await play(stage, nodes[0]["pid"], arguments)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shop", choices=BUYERS)
    parser.add_argument("--seed", type=int, default=os.environ.get("TEST_SEED", "1"))
    parser.add_argument("--rounds", type=int, default=1, help="how often each scenario runs")
    parser.add_argument("--quick", action="store_true", help="run only a few scenarios")
    parser.add_argument("--port", type=int, default=27600, help="the first of five ports; peers use 100 more")
    asyncio.run(main(parser.parse_args()))
