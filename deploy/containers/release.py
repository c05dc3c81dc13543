"""Runs the pods of a rendered chart with `podman kube play`, which has no StatefulSets or Services.

Like Kubernetes, this module names the pods and their claims, expands $(VARIABLE), and gives the nodes their DNS names.
"""

import base64
import copy
import json
import re
from typing import Any

import yaml

import images
from podman import CHECKOUT, Container, podman, run
from sale import Shop

Manifest = dict[str, Any]

NETWORK = "pods"
PEERS = "qiang-peers.shop.svc.cluster.local"


def play(manifests: list[Manifest], *options: str) -> None:
    podman("kube", "play", "--quiet", *options, "-", stdin="\n---\n".join(map(json.dumps, manifests)))


def create_secret(name: str, files: dict[str, str]) -> None:
    data = {key: base64.b64encode(content.encode()).decode() for key, content in files.items()}
    play([{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}])


def pod_of(owner: Manifest, name: str) -> Manifest:
    pod: Manifest = copy.deepcopy(owner["spec"]["template"]) | {"apiVersion": "v1", "kind": "Pod"}
    pod["metadata"]["name"] = name
    volumes = pod["spec"]["volumes"]
    for template in owner["spec"].get("volumeClaimTemplates", []):
        claim = template["metadata"]["name"]
        volumes.append({"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}"}})
    # podman ignores fsGroup, so a secret's files keep the group root.
    for volume in volumes:
        if "secret" in volume:
            volume["secret"]["defaultMode"] = 0o444
    return pod


def expand_variables(pod: Manifest, config_maps: list[Manifest]) -> None:
    (container,) = pod["spec"]["containers"]
    data = {config_map["metadata"]["name"]: config_map.get("data", {}) for config_map in config_maps}
    known: dict[str, str] = {}
    for source in container.pop("envFrom", []):
        known |= data[source["configMapRef"]["name"]]

    def expand(text: str) -> str:
        return re.sub(r"\$\((\w+)\)", lambda reference: known[reference[1]], text)

    for variable in container["env"]:
        match variable:
            case {"value": value}:
                variable["value"] = expand(value)
            case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                known[variable["name"]] = pod["metadata"]["name"]
    container["args"] = [expand(argument) for argument in container["args"]]


class Release:
    """The release `qiang` in the namespace `shop`. Its pods run on NETWORK, which must exist."""

    def __init__(self, *values: str) -> None:
        repository, tag = images.QIANG.split(":")
        # On a busy machine, the default timeout lets a leader lose its quorum while all nodes are up.
        common = f"image.repository={repository},image.tag={tag},settings.peer.election_timeout_ms=1000"
        flags = [f"--set={value}" for value in [common, "allowSharedZone=true", *values]]
        rendered = run("helm", "template", "qiang", CHECKOUT / "deploy/helm/qiang", "--namespace=shop", *flags)
        self.manifests: list[Manifest] = [manifest for manifest in yaml.safe_load_all(rendered) if manifest]

        self.pods: dict[str, Manifest] = {}
        for owner in self._all("StatefulSet"):
            for ordinal in range(owner["spec"]["replicas"]):
                self._add_pod(owner, f"{owner['metadata']['name']}-{ordinal}")
        self.nodes = list(self.pods)
        for owner in self._all("Deployment"):
            self._add_pod(owner, owner["metadata"]["name"])

        (secret,) = self._all("Secret")
        play([secret], "--replace")
        self.addresses: dict[str, str] = {}
        token = base64.b64decode(secret["data"]["admin-token"]).decode()
        self.shop = Shop(token, lambda: [self.addresses[node] for node in self.nodes])

    def _all(self, kind: str) -> list[Manifest]:
        return [manifest for manifest in self.manifests if manifest["kind"] == kind]

    def _add_pod(self, owner: Manifest, name: str) -> None:
        self.pods[name] = pod_of(owner, name)
        expand_variables(self.pods[name], self._all("ConfigMap"))

    def _definition(self, name: str) -> Any:
        return self.pods[name]["spec"]["containers"][0]

    def container(self, name: str) -> Container:
        return Container(f"{name}-{self._definition(name)['name']}")

    def start(self, *names: str) -> None:
        """Starts the pods, and records where a Service would reach each one: at its address and its first port."""
        for name in names:
            aliases = f":alias={PEERS},alias={name}.{PEERS}" if name in self.nodes else ""
            play([self.pods[name]], f"--network={NETWORK}{aliases}")
            network = self.container(name).inspect()["NetworkSettings"]["Networks"][NETWORK]
            host = network["IPAddress"] or f"[{network['GlobalIPv6Address']}]"
            self.addresses[name] = f"{host}:{self._definition(name)['ports'][0]['containerPort']}"

    def delete(self, *names: str) -> None:
        """Kills the pods. Only their claims survive."""
        podman("pod", "rm", "--force", "--time=0", *names)

    def lose_claim(self, node: str) -> None:
        self.delete(node)
        podman("volume", "rm", f"data-{node}")
