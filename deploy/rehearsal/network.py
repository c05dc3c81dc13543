"""A private network: a bridge, a name server, and fixed local ports for containers whose addresses change."""

import contextlib
import itertools
import socket
import struct
from pathlib import Path

from support import background, run

GATEWAY = "10.74.0.1"


class Network:
    def __init__(self):
        # Maps a DNS name to its addresses. The rehearsal replaces this function.
        self.resolve = lambda name: []
        self.numbers = itertools.count(2)
        # `ip netns` keeps its files in /run. This mount is private to the rehearsal.
        run("mount", "-t", "tmpfs", "none", "/run")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "hub", "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/24", "dev", "hub")
        run("ip", "link", "set", "hub", "up")
        background(self._serve_names)

    def add_host(self):
        """Creates a network namespace with an address that was never used. Returns its name and address."""
        number = next(self.numbers)
        name, address = f"host{number}", f"10.74.0.{number}"
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "master", "hub", "up", "type", "veth", "peer", "name", "eth0", "netns", name)
        commands = f"link set lo up\naddress add {address}/24 dev eth0\nlink set eth0 up\n"
        run("ip", "-netns", name, "-batch", "-", input=commands)
        return name, address

    def remove_host(self, name):
        run("ip", "link", "delete", name)
        run("ip", "netns", "delete", name)

    def _serve_names(self):
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((GATEWAY, 53))
        while True:
            query, client = server.recvfrom(512)
            labels, end = [], 12
            while length := query[end]:
                labels.append(query[end + 1 : end + 1 + length].decode())
                end += 1 + length
            addresses = self.resolve(".".join(labels))
            flags = 0x8580 if addresses else 0x8583  # NXDOMAIN
            is_for_ipv4 = query[end + 1 : end + 3] == b"\0\1"
            records = [struct.pack("!HHHIH4s", 0xC00C, 1, 1, 0, 4, socket.inet_aton(a)) for a in addresses]
            records = records if is_for_ipv4 else []
            header = query[:2] + struct.pack("!5H", flags, 1, len(records), 0, 0)
            server.sendto(header + query[12 : end + 5] + b"".join(records), client)


def add_local_name(work: Path, name: str) -> None:
    """Makes `name` resolve to 127.0.0.1. The mount is private to the rehearsal."""
    (work / "hosts").write_text(f"127.0.0.1 localhost {name}\n")
    run("mount", "--bind", work / "hosts", "/etc/hosts")


def publish(current_address):
    """Forwards a local port to port 7400 of whatever address the function returns. Returns the local host:port."""
    listener = socket.create_server(("127.0.0.1", 0))

    def copy(source, target):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def forward(client):
        with client, contextlib.suppress(OSError):
            if address := current_address():
                with socket.create_connection((address, 7400), timeout=1) as server:
                    server.settimeout(None)
                    background(copy, server, client)
                    copy(client, server)

    def accept():
        while True:
            background(forward, listener.accept()[0])

    background(accept)
    return f"127.0.0.1:{listener.getsockname()[1]}"
