"""Measures each client against the plain HTTP client of its language. `clients/check bench` calls it.

Each measurement has its own process, which warms up for as long as it then measures. Every grab is for a new order
and must be granted, and the promotion's counter must equal the number of grabs that the program reports.
"""

import argparse
import asyncio
import shlex
import statistics
import subprocess
import tempfile
from pathlib import Path

from cluster import demo

PLAIN_CLIENTS = {"java": ["java.net.http"], "go": ["net/http"], "python": ["httpx", "aiohttp"], "typescript": ["fetch"]}


def output_of(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


async def measure(arguments: argparse.Namespace, command: str, mode: str) -> float:
    """Uses a new cluster, so that no measurement inherits the orders of another."""
    with tempfile.TemporaryDirectory(prefix="qiang-clients-") as folder:
        async with demo(arguments.qiang, Path(folder), arguments.nodes) as cluster:
            leader = await cluster.leader()
            url = cluster.urls[leader]
            rate = ["--rate-attempts=1000000000", "--rate-window-ms=1000"]
            output_of(arguments.qiang, "promo", "create", "b", f"--server={url}", "--quantity=2000000000", *rate)
            load = [mode, url, "b", str(arguments.callers), str(arguments.seconds)]
            per_second, sent = output_of(*shlex.split(command), *load).split()
            granted = (await cluster.read("/v1/promotions/b", leader))["granted"]
            assert granted == int(sent), f"{mode} reported {sent} grabs, but {granted} were granted"
            return float(per_second)


def main() -> None:
    parser = argparse.ArgumentParser(prog="clients/check bench", description=__doc__)
    parser.add_argument("--qiang", required=True, help=argparse.SUPPRESS)
    parser.add_argument("--program", nargs=2, action="append", default=[], help=argparse.SUPPRESS)
    parser.add_argument("--callers", type=int, default=256, help="concurrent callers (default: 256)")
    parser.add_argument("--seconds", type=float, default=5, help="length of one measurement (default: 5)")
    parser.add_argument("--rounds", type=int, default=3, help="measurements of each client (default: 3)")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 4), help="size of the cluster (default: 1)")
    arguments = parser.parse_args()

    print("| Language | qiang client, grabs/s | Plain client | Plain, grabs/s | Ratio | Range of the ratio |")
    print("|---|---|---|---|---|---|")
    for language, command in arguments.program:
        rates: dict[str, list[float]] = {mode: [] for mode in ("client", *PLAIN_CLIENTS[language])}
        for _ in range(arguments.rounds):
            for mode, values in rates.items():
                values.append(asyncio.run(measure(arguments, command, mode)))
        client = rates.pop("client")
        for mode, plain in rates.items():
            ratios = [ours / theirs for ours, theirs in zip(client, plain, strict=True)]
            cells = [language, f"{statistics.median(client):,.0f}", mode, f"{statistics.median(plain):,.0f}"]
            cells += [f"{statistics.median(ratios):.1f}", f"{min(ratios):.1f} to {max(ratios):.1f}"]
            print("|", " | ".join(cells), "|", flush=True)


main()
