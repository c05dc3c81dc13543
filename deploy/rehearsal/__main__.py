"""Installs the chart into a real API server, runs its pods as processes, and injects faults under audited load."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import chart
from container import Machine
from network import Network
from support import ROOT, Failure, say

PROGRAMS = ["curl", "etcd", "helm", "ip", "jq", "kube-apiserver", "kube-controller-manager", "openssl"]
PROGRAMS += ["mariadb", "mariadb-install-db", "mariadbd"]
# The load must outlast the faults.
LOAD_SECONDS = 300


def main():
    parser = argparse.ArgumentParser(prog="deploy/check rehearse", description=__doc__)
    parser.add_argument("--qiang", type=Path, default=ROOT / "target/debug/qiang", metavar="FILE")
    parser.add_argument("--qiang-load", type=Path, default=ROOT / "target/debug/qiang-load", metavar="FILE")
    parser.add_argument("--load-seconds", type=int, metavar="N", help="the load's duration; raise it on a slow machine")
    options = parser.parse_args()
    if os.getpid() != 1:
        parser.error("this program changes the network and the mounts, so start it only with deploy/check rehearse")
    # The first process of a PID namespace ignores signals that it has no handler for.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    needed = [options.qiang, options.qiang_load, *PROGRAMS]
    if missing := [str(program) for program in needed if not shutil.which(Path(program))]:
        parser.error(f"not found: {', '.join(missing)}; see deploy/check help")
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    os.umask(0o022)

    work = Path(tempfile.mkdtemp(prefix="qiang-rehearsal-"))
    say(f"logs and volumes are in {work}, which is kept after a failure")
    try:
        machine = Machine(work, Network(), options.qiang, options.qiang_load.resolve())
        chart.rehearse(machine, options.load_seconds or LOAD_SECONDS)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
    say("passed")
    shutil.rmtree(work, ignore_errors=True)


main()
