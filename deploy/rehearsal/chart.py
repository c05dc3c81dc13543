"""Installs, breaks, upgrades and rolls back the Helm chart with all its options."""

import re
import secrets
import threading
import time
import urllib.error

from container import Database
from control_plane import NAMESPACE, ControlPlane, create_certificate
from disasters import (
    lose_all_volumes,
    refuse_to_restore_beside_a_cluster,
    reinstall_on_empty_disks,
    upgrade_without_a_zone,
)
from kubelet import DOMAIN, Kubelet, claim_folder, secret_value
from network import add_local_name, publish
from sale import Sale
from support import ROOT, Failure, background, check, run, say, wait_until

NODES = ["qiang-a-0", "qiang-a-1", "qiang-b-0", "qiang-b-1", "qiang-witness-0"]
SERVICE = f"qiang.{NAMESPACE}.svc"
# ServiceMonitors and PrometheusRules need the Prometheus Operator.
RELEASE = ["qiang", ROOT / "deploy/helm/qiang", "--values", ROOT / "deploy/helm/all-options.yaml"]
RELEASE += ["--set=serviceMonitor.enabled=false,prometheusRule.enabled=false"]


class Release:
    def __init__(self, machine):
        self.machine = machine
        self.api = ControlPlane(machine.work)
        self.kubelet = Kubelet(machine, self.api)

    def pods(self):
        return [pod for name in NODES if (pod := self.kubelet.pods.get(name))]

    def unready(self):
        return set(NODES) - {pod.name for pod in self.pods() if pod.is_ready}

    def wait_for_new_pods(self, old_uids=()):
        def are_ready():
            return not self.unready() and all(pod.uid not in old_uids for pod in self.pods())

        wait_until("all pods are ready", are_ready)

    def install(self):
        """Returns the database and the CA certificate."""
        tls = create_certificate(self.machine.work / "tls", f"DNS:*.qiang-peers.{DOMAIN},DNS:{SERVICE}")
        files = {name: (tls / name).read_text() for name in ["ca.crt", "tls.crt", "tls.key"]}
        password = secrets.token_hex()
        for name, content in {"tls": files, "database": {"password": password}}.items():
            self.api.call("POST", "secrets", {"metadata": {"name": name}, "stringData": content})
        database = Database(self.machine, "chart-mariadb", password)
        network = self.machine.network
        network.resolve = lambda name: []
        self.helm_install()
        wait_until("all nodes are live", lambda: sum(bool(pod.is_live()) for pod in self.pods()) == len(NODES))
        time.sleep(3)  # The fault: for this long, no name resolves.
        check(self.unready() == set(NODES), "a node is ready although it has no cluster")
        network.resolve = lambda name: [database.address] if name == "mariadb" else self.kubelet.resolve(name)
        self.wait_for_new_pods()
        check(all(pod.starts == 1 for pod in self.pods()), "a node exited while it waited for DNS")
        return database, tls / "ca.crt"

    def helm_install(self, *flags: str) -> str:
        return self.api.helm("install", *RELEASE, *flags)

    def helm_upgrade(self, *values: str) -> None:
        self.api.helm("upgrade", *RELEASE, *(f"--set={value}" for value in values), "--timeout=10m")

    def preview_upgrade(self) -> str:
        """The manifests and the notes of an upgrade to the initial values."""
        return self.api.helm("upgrade", *RELEASE, "--dry-run=server")

    def log(self, prefix: str) -> str:
        """The log of the newest pod whose name starts with `prefix`."""
        return max(self.machine.work.glob(f"{prefix}*.log"), key=lambda path: path.stat().st_mtime).read_text()

    def restart_all(self):
        pods = self.pods()
        self.api.call("DELETE", "pods?labelSelector=app.kubernetes.io/component=node")
        self.wait_for_new_pods({pod.uid for pod in pods})

    def lose_volume(self, name):
        pod, volume = self.kubelet.pods[name], claim_folder(self.api, f"data-{name}")
        self.api.call("DELETE", f"persistentvolumeclaims/data-{name}")
        self.api.call("DELETE", f"pods/{name}")
        wait_until("the pod is replaced", lambda: (new := self.kubelet.pods.get(name)) and new.uid != pod.uid)
        self.wait_for_new_pods()
        check(claim_folder(self.api, f"data-{name}") != volume, "the pod still has its old volume")

    def one_at_a_time(self, *helm_arguments):
        """Runs Helm, and checks that no two nodes are unready at the same moment."""
        done, seen = threading.Event(), []

        def watch():
            while not done.wait(0.1):
                seen.append(self.unready())

        background(watch)
        try:
            self.api.helm(*helm_arguments)
        finally:
            done.set()
            worst = max(seen, key=len, default=set())
            check(len(worst) <= 1, f"these nodes were unready together: {worst}")

    def upgrade(self):
        self.one_at_a_time("upgrade", *RELEASE, "--set=image.tag=next", "--timeout=10m")
        check([pod.definition["image"] for pod in self.pods()] == ["qiang:next"] * len(NODES), "a pod is outdated")

    def fail_an_upgrade_and_roll_back(self):
        before = {pod.uid for pod in self.pods()}
        try:
            self.one_at_a_time("upgrade", *RELEASE, "--set=image.tag=next,settings.http.lissten=x", "--timeout=30s")
        except Failure as failure:
            check("UPGRADE FAILED" in str(failure), failure)
        else:
            raise Failure("an upgrade with a misspelt setting succeeded")
        (broken,) = self.unready()
        check("LISSTEN" in (self.machine.work / f"{broken}.log").read_text(), "the node did not name the setting")
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": NODES[0]}}
        try:
            self.api.call("POST", f"pods/{NODES[0]}/eviction", eviction)
        except urllib.error.HTTPError as refusal:
            check(refusal.code == 429, refusal)
        else:
            raise Failure("the disruption budget allowed a second node to be evicted")
        self.one_at_a_time("rollback", "qiang", "--timeout=10m")
        check(len(before - {pod.uid for pod in self.pods()}) == 1, "more than one node was restarted")


def keep_the_peer_port_of_an_earlier_secret(api: ControlPlane) -> None:
    """Renders the release beside an earlier Secret: first with generated certificates, and then without any."""
    name = "qiang"

    def render(*values: str) -> str:
        flags = [f"--set={value}" for value in ["allowSharedZone=true", *values]]
        return api.helm("template", name, ROOT / "deploy/helm/qiang", "--dry-run=server", *flags)

    def generated_keys(manifests: str) -> dict[str, str]:
        return dict(re.findall(r'^  (peer-[\w.]+): "(.+)"$', manifests, re.MULTILINE))

    generated = generated_keys(render())
    owner = {"meta.helm.sh/release-name": name, "meta.helm.sh/release-namespace": NAMESPACE}
    metadata = {"name": name, "labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": owner}
    api.call("POST", "secrets", {"metadata": metadata, "data": generated})
    for manifests in [render(), render("settings.peer.trusted_network=true")]:
        check(generated_keys(manifests) == generated, "the certificates have changed")
        check("QIANG_PEER__TLS_KEY" in manifests, "the nodes have lost TLS")

    api.call("PUT", f"secrets/{name}", {"metadata": metadata, "data": {"peer-secret": generated["peer-secret"]}})
    check("peer-tls" not in render("settings.peer.trusted_network=true"), "the nodes have switched to TLS")
    try:
        render()
    except Failure as failure:
        check("trusted_network" in str(failure), failure)
    else:
        raise Failure("the chart accepted an earlier Secret without certificates")

    api.call("DELETE", f"secrets/{name}")
    say("ok: an earlier Secret keeps its certificates, and never gets new ones")


def rehearse(machine, load_seconds):
    release = Release(machine)
    keep_the_peer_port_of_an_earlier_secret(release.api)
    database, ca = release.install()
    # As in the manual: a forwarded port, and the Service's name in /etc/hosts.
    add_local_name(machine.work, SERVICE)
    forwarded = [publish(lambda name=name: release.kubelet.address(name)) for name in NODES]
    targets = [f"https://{address.replace('127.0.0.1', SERVICE)}" for address in forwarded]
    token = secret_value(release.api, "qiang", "admin-token")
    sale = Sale(machine, targets, token, load_seconds, ca)
    print(release.pods()[0].container.execute("qiang", "status", "--token", token))
    sale.survived("the cluster formed with late DNS")
    release.restart_all()
    sale.survived("all pods were deleted, and restarted with new addresses")
    release.lose_volume(NODES[0])
    sale.survived(f"{NODES[0]} lost its volume")
    sale.keeps_selling(release.upgrade)
    sale.survived("an upgrade restarted one node at a time")
    sale.keeps_selling(release.fail_an_upgrade_and_roll_back)
    sale.survived("a bad upgrade stopped at the first node, and was rolled back")
    sale.audit(database)
    refuse_to_restore_beside_a_cluster(release, sale)
    upgrade_without_a_zone(release, sale)
    lose_all_volumes(release, sale)
    archive = machine.volume(claim_folder(release.api, "qiang-archive")) / "archive"
    print(run(machine.qiang, "archive", "verify", archive))
    say("ok: the archive is intact")
    reinstall_on_empty_disks(release)
