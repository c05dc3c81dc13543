"""Runs the services of compose.yaml, except Grafana. The host's MariaDB and Prometheus replace their images."""

import json
import shutil
import time
import urllib.request

from container import IMAGE_ENTRYPOINT, IMAGE_USER, Container, Database
from network import publish
from sale import Sale
from support import ROOT, check, run, say, wait_until

NODES = ["node-1", "node-2", "node-3", "node-4"]
PROMETHEUS_USER = "65534:65534"


class Project:
    def __init__(self, machine):
        config = run("docker-compose", "--file", ROOT / "deploy/compose.yaml", "config", "--format=json")
        self.machine, self.services, self.running = machine, json.loads(config)["services"], {}

    def start(self, name, command=None, user=IMAGE_USER):
        service = self.services[name]
        mounts = [(self.machine.volume(f"{name}-tmp", mode=0o1777), path, False) for path in service.get("tmpfs", [])]
        for volume in service["volumes"]:
            source = volume["source"]
            if volume["type"] == "volume":
                # A new volume takes its owner from the image's folder, if the image has that folder.
                owner = 0 if source == "secrets" else int(user.split(":")[0])
                source = self.machine.volume(source, owner, owner)
            mounts.append((source, volume["target"], volume.get("read_only", False)))
        command = command or (service.get("entrypoint") or IMAGE_ENTRYPOINT) + (service.get("command") or [])
        environment, user = service.get("environment", {}), service.get("user", user)
        self.running[name] = Container(self.machine, name, command, environment, mounts, user).start()
        return self.running[name]

    def kill(self, name):
        self.running.pop(name).remove()

    def address(self, name):
        container = self.running.get(name)
        return container and container.address


def scraped(prometheus):
    with urllib.request.urlopen(f"http://{prometheus.address}:9090/api/v1/query?query=up==1", timeout=5) as response:
        return {series["metric"]["instance"].split(":")[0] for series in json.load(response)["data"]["result"]}


def rehearse(machine, load_seconds):
    project = Project(machine)
    secrets = machine.work / "volumes/secrets"
    tokens = set()
    for _ in range(2):
        check(project.start("secrets").process.wait() == 0, "the service `secrets` failed")
        tokens.add((secrets / "admin.token").read_text().strip())
    check(len(tokens) == 1, "the second start changed the admin token")

    machine.network.resolve = lambda name: []
    for name in NODES:
        project.start(name)
    for name in NODES:
        wait_until(f"{name} is live", lambda name=name: project.running[name].execute("qiang", "health", "--live"))
    time.sleep(3)  # The fault: for this long, no name resolves.
    machine.network.resolve = lambda name: [address] if (address := project.address(name)) else []

    password = (secrets / "database.password").read_text()
    database = project.running["mariadb"] = Database(machine, "mariadb", password)
    health_check = project.services["node-1"]["healthcheck"]["test"][1:]
    wait_until("node-1 is healthy", lambda: project.running["node-1"].execute(*health_check))
    project.start("sink")
    command = ["prometheus", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]
    prometheus = project.start("prometheus", command, PROMETHEUS_USER)
    targets = [publish(lambda name=name: project.address(name)) for name in NODES]
    sale = Sale(machine, targets, tokens.pop(), load_seconds)
    node = project.running["node-1"]
    print(wait_until("the CLI works in a node's container", lambda: node.execute("qiang", "raft", "status")))
    sale.survived("the cluster formed with late DNS")

    for name in NODES:
        project.kill(name)
    for name in NODES:
        project.start(name)
    sale.survived("all nodes were killed, and restarted with new addresses")

    project.kill("node-1")
    shutil.rmtree(machine.work / "volumes/node-1")
    project.start("node-1")
    sale.survived("node-1 lost its volume")

    wait_until("Prometheus scrapes the nodes and the sink", lambda: scraped(prometheus) == {*NODES, "sink"})
    say("ok: Prometheus scrapes the nodes and the sink")
    sale.audit(database)
    for container in project.running.values():
        container.process.kill()
