"""Drives `examples/minimal/minimal_shop.py` through its scenarios in a random order, with the tokens of `qiang init`.

Run it as `examples/python shop tests/shops/minimal_run.py`.
"""

import argparse
import asyncio
import contextlib
import os
import random
import sys
import tempfile
from pathlib import Path

from minimal_scenarios import QUICK_SCENARIOS, SCENARIOS
from minimal_stage import MinimalBuyer, MinimalStage
from network import Network
from run import SCENARIOS_PER_KILL, start_node_with_tokens, token_in
from stage import eventually

SITE = str(Path(__file__).with_name("minimal_site.py"))


async def main(arguments: argparse.Namespace) -> None:
    print(f"seed {arguments.seed}")
    scenarios = [it for it in (QUICK_SCENARIOS if arguments.quick else SCENARIOS) if arguments.only in it.__name__]
    assert scenarios, f"no scenario has {arguments.only!r} in its name"
    chance = random.Random(arguments.seed)
    chance.shuffle(scenarios)
    shop_kills = chance.sample(range(len(scenarios)), len(scenarios) // SCENARIOS_PER_KILL)

    async with contextlib.AsyncExitStack() as stack:
        folder, network = stack.enter_context(tempfile.TemporaryDirectory()), Network()
        url, qiang = await start_node_with_tokens(stack, folder, arguments.port)
        tokens = [f"QIANG_TOKEN={token_in(folder, 'shop')}", f"STAFF_TOKEN={token_in(folder, 'merchandiser')}"]
        command = ["env", *tokens, sys.executable, SITE, f"--qiang={await network.route_to(url)}"]
        stage = MinimalStage(command, MinimalBuyer, arguments.port + 1, folder, qiang, network)
        stack.push_async_callback(stage.close)
        await stage.start_shop()

        for number, scenario in enumerate(scenarios):
            print(scenario.__name__, flush=True)
            stage.kills_shop |= number in shop_kills
            await scenario(stage)
            await stage.end_scenario()
        await eventually(stage.compare_everything)
    print(f"the books agree after {len(scenarios)} scenarios with seed {arguments.seed}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=os.environ.get("TEST_SEED", "1"))
    parser.add_argument("--quick", action="store_true", help="run only a few scenarios")
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the scenarios with this in their names")
    parser.add_argument("--port", type=int, default=27600, help="the first of two ports; the peer port is 100 more")
    asyncio.run(main(parser.parse_args()))
