"""Drives `examples/minimal/minimal_shop.py` through its scenarios in a random order, with only `init`'s shop.token.

It runs two processes of the shop. A race pauses at every SQL statement, so that two calls overlap. A crash kills a
process at each statement in turn.

Run it as `examples/python minimal tests/shops/minimal_run.py`.
"""

import argparse
import asyncio
import contextlib
import os
import random
import sys
import tempfile
from pathlib import Path

from minimal_races import RACES
from minimal_scenarios import QUICK_SCENARIOS, SCENARIOS
from minimal_stage import MinimalStage
from network import Network
from run import SCENARIOS_PER_KILL, start_node_with_tokens, token_in

SITE = str(Path(__file__).with_name("minimal_site.py"))
# How often each race runs without --quick.
ROUNDS = 20


async def main(arguments: argparse.Namespace) -> None:
    print(f"seed {arguments.seed}")
    scenarios = QUICK_SCENARIOS + RACES if arguments.quick else SCENARIOS + RACES * ROUNDS
    scenarios = [it for it in scenarios if arguments.only in it.__name__]
    assert scenarios, f"no scenario has {arguments.only!r} in its name"
    random.seed(arguments.seed)
    random.shuffle(scenarios)

    async with contextlib.AsyncExitStack() as stack:
        folder, network = stack.enter_context(tempfile.TemporaryDirectory()), Network()
        url, qiang = await start_node_with_tokens(stack, folder, arguments.port)
        command = ["env", f"QIANG_TOKEN={token_in(folder, 'shop')}", sys.executable, SITE]
        command += [f"--qiang={await network.route_to(url)}", f"--database={arguments.database or f'{folder}/shop.db'}"]
        stage = MinimalStage(command, arguments.port + 1, folder, url, qiang, network)
        stack.push_async_callback(stage.close)
        await stage.start()

        for scenario in scenarios:
            print(scenario.__name__, flush=True)
            stage.kills_shop = scenario not in RACES and random.randrange(SCENARIOS_PER_KILL) == 0
            try:
                await stage.compare_books(only_in_qiang=await scenario(stage) or 0)
            except Exception:
                print(stage.log(), file=sys.stderr)
                raise
    print(f"the books agree after {len(scenarios)} scenarios with seed {arguments.seed}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=os.environ.get("TEST_SEED", "1"))
    parser.add_argument("--database", metavar="URL", help="an empty PostgreSQL database, instead of SQLite")
    parser.add_argument("--quick", action="store_true", help="run fewer scenarios, and each race once")
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the scenarios with this in their names")
    parser.add_argument("--port", type=int, default=27600, help="the first of three ports; the peer port is 100 more")
    asyncio.run(main(parser.parse_args()))
