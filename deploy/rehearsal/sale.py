"""A sale that runs through all faults, and the checks of its result."""

import json
import os
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

from support import check, run, say, spawn, wait_until

# Light enough for a machine that also runs all nodes.
GRABS_PER_SECOND = 40


class Sale:
    def __init__(self, machine, targets, token, seconds, ca=None):
        self.machine, self.size = machine, len(targets)
        self.environment = {"PATH": os.environ["PATH"], "QIANG_TOKEN": token, **({"QIANG_CA": str(ca)} if ca else {})}
        self.targets = targets
        self.wait_for_all_nodes()
        self.cluster_id = self.status()["cluster_id"]
        command = [machine.qiang_load, "run", "spread", "--promotions=16", f"--connections={self.size * 2}"]
        command += [f"--rate={GRABS_PER_SECOND}", f"--duration-s={seconds}", "--timeout-ms=3000"]
        command += [f"--target={target}" for target in targets]
        self.report = machine.work / f"load-{self.cluster_id}.log"
        self.load = None

        def is_buying():
            # qiang-load exits during its setup if a target is unready for a moment.
            if self.load is None or self.load.poll() is not None:
                self.load = spawn(self.report, *command, env=self.environment)
            return self.sold()

        wait_until(f"the load is buying (see {self.report})", is_buying)

    def qiang(self, *arguments, server=None):
        server = server or ",".join(self.targets)
        return run(self.machine.qiang, *arguments, "--server", server, env=self.environment)

    def read(self, *arguments):
        """Retries, because a leader on a busy machine can lose its quorum for a moment."""
        return json.loads(wait_until(f"{arguments} succeeds", lambda: self.qiang(*arguments, "-o", "json")))

    def status(self):
        return self.read("status")

    def sold(self):
        promotions = self.read("promo", "list")["promotions"]
        return sum(promotion["original"] - promotion["remaining"] for promotion in promotions)

    def wait_for_all_nodes(self):
        def are_voters():
            nodes = self.status()["nodes"]
            check([(n["state"], n["voter"]) for n in nodes] == [("ready", True)] * self.size, nodes)
            return all(self.qiang("health", server=target) for target in self.targets)

        wait_until(f"the cluster has exactly {self.size} ready voters", are_voters)

    def keeps_selling(self, change):
        """Runs `change`, while a client that fails over between the nodes must get every grab granted."""
        promotion, durations = secrets.token_hex(4), []
        self.qiang("promo", "create", promotion, "--quantity=100000")
        with ThreadPoolExecutor() as pool:
            changing = pool.submit(change)
            while not changing.done():
                order, start = f"{promotion}-{len(durations)}", time.monotonic()
                self.qiang("grab", "--order", order, "--pin", order, "--ip=203.0.113.9", f"{promotion}:1")
                durations.append(time.monotonic() - start)
                time.sleep(0.5)
            changing.result()
        say(f"all {len(durations)} grabs with failover were granted; the slowest took {max(durations):.1f} s")

    def survived(self, fault):
        """Checks that the same cluster is complete again, and that the load still buys from it."""
        self.wait_for_all_nodes()
        check(self.status()["cluster_id"] == self.cluster_id, f"a new cluster was founded after: {fault}")
        before = self.sold()
        wait_until("the load buys again", lambda: self.load.poll() is not None or self.sold() > before)
        check(self.load.poll() is None, f"the load ended too early; see {self.report}, or raise --load-seconds")
        say(f"ok: {fault} ({before} units sold so far)")

    def audit(self, database):
        say("waiting for the load to end")
        self.load.wait()
        print(self.report.read_text())
        check(self.load.returncode == 0, f"qiang-load exited with {self.load.returncode}")
        self.qiang("flows", "verify")
        count = "SELECT COUNT(*) FROM qiang.orders WHERE state = 'held'"
        wait_until("the database has all orders", lambda: int(database.query(count)) == self.sold())
        say(f"ok: the audit is clean, and the sink has copied all {self.sold()} orders")
