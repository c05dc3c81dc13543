"""Starts real nodes for the tests. As a program, it prints a free base port for `qiang demo`."""

import asyncio
import contextlib
import json
import os
import random
import re
import secrets
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

WAIT_S = 60.0
_direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))


async def until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + WAIT_S
    while not await asyncio.to_thread(condition):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        await asyncio.sleep(0.05)


def free_base_port() -> int:
    """The demo uses four ports from the base and four from 100 higher. All are below the ephemeral range."""
    while True:
        base = random.randrange(10_000, 20_000)
        with contextlib.suppress(OSError), contextlib.ExitStack() as sockets:
            for offset in (0, 1, 2, 3, 100, 101, 102, 103):
                sockets.enter_context(socket.socket()).bind(("127.0.0.1", base + offset))
            return base


@dataclass
class Cluster:
    urls: list[str]
    pids: list[int]

    def get(self, path: str, node: int = -1) -> Any:
        with _direct.open(self.urls[node] + path, timeout=WAIT_S) as response:
            return json.load(response)

    def post(self, path: str, body: object, method: str = "POST") -> None:
        request = urllib.request.Request(self.urls[0] + path, json.dumps(body).encode(), method=method)
        _direct.open(request, timeout=WAIT_S).close()

    async def read(self, path: str, node: int = -1) -> Any:
        return await asyncio.to_thread(self.get, path, node)

    async def leader(self) -> int:
        """The index of the leader, once all nodes are ready and it leads as planned."""
        leaders: list[int] = []

        def settled() -> bool:
            with contextlib.suppress(OSError):
                view = self.get("/v1/cluster")
                shard = view["shards"][0]
                leaders.append((shard["leader"] or 0) - 1)
                planned = shard["deciding"] and shard["leader"] == shard["planned_leader"]
                return bool(planned) and all(node["state"] == "ready" for node in view["nodes"])
            return False

        await until(settled, "all nodes are ready and one leads")
        return leaders[-1]


@contextlib.asynccontextmanager
async def _running(command: list[str], log: Path, ready: str, settings: dict[str, str]) -> AsyncIterator[str]:
    """Runs qiang until the block ends. Gives the first line of its output that contains `ready`."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("QIANG_")} | settings
    with log.open("w") as output:
        process = await asyncio.create_subprocess_exec(*command, stdout=output, stderr=output, env=env)
    try:
        await until(lambda: ready in log.read_text() or process.returncode is not None, f"{command} has started")
        text = await asyncio.to_thread(log.read_text)
        assert process.returncode is None, f"{command} has exited: {text}"
        yield next(line for line in text.splitlines() if ready in line)
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)
        await process.wait()
    await asyncio.to_thread(_assert_no_panic, log)


def _assert_no_panic(log: Path) -> None:
    """A demo keeps the logs of its nodes in a folder with the name of its own log."""
    for path in [log, *log.with_suffix("").glob("node-*.log")]:
        _, panic, rest = path.read_text(errors="replace").partition("panicked at")
        assert not panic, f"{path} reports a panic at{rest[:1000]}"


@contextlib.asynccontextmanager
async def demo(qiang: str, folder: Path, nodes: int) -> AsyncIterator[Cluster]:
    command = [qiang, "demo", f"--nodes={nodes}", f"--base-port={free_base_port()}", f"--data-dir={folder}/demo"]
    async with _running([*command, "-o", "json"], folder / "demo.log", '{"nodes"', {}) as line:
        started = json.loads(line)["nodes"]
        yield Cluster([f"http://{node['http']}" for node in started], [node["pid"] for node in started])


def self_signed(folder: Path, name: str) -> tuple[Path, Path]:
    """Creates a certificate for 127.0.0.1, and returns it with its key."""
    certificate, key = folder / f"{name}.pem", folder / f"{name}.key"
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN={name}".split()
    command += ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(certificate)]
    subprocess.run(command, check=True, capture_output=True)
    return certificate, key


def certificates_as_documented(folder: Path) -> None:
    """Runs the commands of the security guide, which create authority.pem, node.pem and node.key."""
    guide = (Path(__file__).parents[2] / "docs/reference/manual-setup.md").read_text()
    (commands,) = (block for block in re.findall(r"```sh\n(.*?)```", guide, re.S) if "-out authority.pem" in block)
    subprocess.run(
        ["sh", "-ec", commands.replace("10.0.0.1", "127.0.0.1")], cwd=folder, check=True, capture_output=True
    )


@dataclass
class SecureNode:
    url: str
    authority: Path
    certificate: Path
    checkout_token: str
    admin_token: str


@contextlib.asynccontextmanager
async def secure_node(qiang: str, folder: Path) -> AsyncIterator[SecureNode]:
    """A single node with TLS and tokens."""
    port = free_base_port()
    await asyncio.to_thread(certificates_as_documented, folder)
    authority, certificate, key = (folder / name for name in ("authority.pem", "node.pem", "node.key"))
    node = SecureNode(f"https://127.0.0.1:{port}", authority, certificate, secrets.token_hex(32), secrets.token_hex(32))
    tokens = folder / "tokens"
    await asyncio.to_thread(tokens.write_text, f"shop checkout {node.checkout_token}\n")
    settings = {
        "QIANG_HTTP__TLS_CERTIFICATE": str(certificate),
        "QIANG_HTTP__TLS_KEY": str(key),
        "QIANG_HTTP__TOKENS": f"@{tokens}",
        "QIANG_HTTP__ADMIN_TOKENS": node.admin_token,
    }
    command = [qiang, "serve", "--bootstrap", f"--data-dir={folder}/secure", f"--listen=127.0.0.1:{port}"]
    async with _running(
        [*command, f"--peer-listen=127.0.0.1:{port + 100}"], folder / "secure.log", "serving", settings
    ):
        yield node


if __name__ == "__main__":
    print(free_base_port())
