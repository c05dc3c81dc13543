"""Builds the unchanged Containerfile around the binary under test, and the stand-ins for other images."""

import functools
import re
import shutil
from pathlib import Path

import yaml

from podman import CHECKOUT, Container, podman, run

QIANG = "localhost/qiang:test"
MARIADB = "localhost/mariadb"

# The binary and its private libraries, from run.sh. It becomes the build context.
INPUT = Path("/input")
CONTAINERFILE = Path("server/package/Containerfile")

# A build has no network, and installs from the packages that prepare.sh has downloaded.
BUILD_OPTIONS = ["--format=docker", "--isolation=chroot", "--volume=/packages:/packages:ro"]
BUILD_TIMEOUT_S = 900


def build(tag: str, *arguments: str | Path, stdin: str = "") -> None:
    run("podman", "build", *BUILD_OPTIONS, f"--tag={tag}", *arguments, stdin=stdin, timeout_s=BUILD_TIMEOUT_S)


@functools.cache
def build_all() -> Path:
    """Returns the build context, which has the binary, the Containerfile and the Compose project."""
    context = INPUT / "context"
    shutil.copytree(CHECKOUT / "deploy", context / "deploy", dirs_exist_ok=True)
    shutil.copytree(CHECKOUT / CONTAINERFILE.parent, context / CONTAINERFILE.parent, dirs_exist_ok=True)
    (context / "release").mkdir(exist_ok=True)
    shutil.copy(INPUT / "qiang", context / "release")

    if not podman("images", "--quiet", "localhost/debian"):
        podman("import", "--change=ENV PATH=/usr/sbin:/usr/bin", "/debian.tar", "localhost/debian")
    build("base", "--file=-", INPUT / "libraries", stdin="FROM localhost/debian\nCOPY . /")
    (base,) = re.findall("^ARG BASE=(.*)", (context / CONTAINERFILE).read_text(), re.MULTILINE)
    podman("tag", "base", base)
    build(QIANG, "--file", context / CONTAINERFILE, context)

    services = yaml.safe_load((context / "deploy/compose.yaml").read_text())["services"]
    for name in ["mariadb", "prometheus"]:
        build(name, f"--target={name}", context / "deploy/containers/stand-ins")
        podman("tag", f"localhost/{name}", services[name]["image"])
    # The layers with the binaries of earlier runs.
    podman("image", "prune", "--force")
    return context


def count_orders(mariadb: Container) -> int:
    """The number of held orders in the sink's table."""
    return int(mariadb.execute("query.sh", "SELECT COUNT(*) FROM orders WHERE state = 'held'"))
