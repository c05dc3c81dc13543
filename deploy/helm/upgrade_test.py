"""Renders upgrades of the chart beside an earlier Secret. A mock of Kubernetes' API serves that Secret to `lookup`."""

import base64
import json
import os
import re
import subprocess
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

CHART = Path(__file__).with_name("qiang")
VALUES = "allowSharedZone=true,archive.enabled=true,sink.enabled=true,sink.database=mysql://db"
SECRET = "/api/v1/namespaces/shop/secrets/qiang"

# The kinds that Helm must find in each API group.
KINDS = {
    "v1": ["ConfigMap", "PersistentVolumeClaim", "Secret", "Service", "ServiceAccount"],
    "apps/v1": ["Deployment", "StatefulSet"],
    "batch/v1": ["Job"],
    "networking.k8s.io/v1": ["NetworkPolicy"],
    "policy/v1": ["PodDisruptionBudget"],
    "rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
}


def discovery_pages() -> dict[str, object]:
    groups = [
        {"name": group.removesuffix("/v1"), "versions": [{"groupVersion": group, "version": "v1"}]}
        for group in KINDS
        if group != "v1"
    ]
    pages: dict[str, object] = {
        "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "groups": groups},
    }

    for group, kinds in KINDS.items():
        resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get"]} for kind in kinds]
        path = "/api/v1" if group == "v1" else f"/apis/{group}"
        pages[path] = {"kind": "APIResourceList", "groupVersion": group, "resources": resources}
    return pages


class Api(BaseHTTPRequestHandler):
    pages = discovery_pages()

    def do_GET(self) -> None:
        page = self.pages.get(self.path.partition("?")[0])
        missing = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}
        self.send_response(200 if page else 404)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(page or missing).encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


def store_secret(data: dict[str, str]) -> None:
    Api.pages[SECRET] = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "qiang"}, "data": data}


def secret_of(manifests: str) -> dict[str, str]:
    (secret,) = (manifest for manifest in manifests.split("\n---") if "\nkind: Secret\n" in manifest)
    return dict(re.findall(r'^  ([\w.-]+): "(.*)"$', secret, re.MULTILINE))


def roles_of(manifests: str) -> set[str]:
    lines = base64.b64decode(secret_of(manifests)["tokens"]).decode().splitlines()
    return {line.split()[1] for line in lines}


def mounted_tokens(manifests: str) -> list[str]:
    """The keys that the archiver and the sink use, in that order. Each must mount only that key."""
    readers = "".join(manifest for manifest in manifests.split("\n---") if "\nkind: Deployment\n" in manifest)
    used = re.findall(r'"@/etc/qiang/auth/([\w-]+)"', readers)
    assert used == re.findall(r'key: "?([\w-]+-token)', readers), readers
    return used


def checksums_of(manifests: str) -> list[str]:
    return re.findall(r"checksum/tokens: (.+)", manifests)


class Upgrade(unittest.TestCase):
    def setUp(self) -> None:
        Api.pages.pop(SECRET, None)
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Api))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.shutdown)

        api = f"--kube-apiserver=http://127.0.0.1:{server.server_port}"
        self.with_cluster = ["--dry-run=server", "--disable-openapi-validation", api]
        # An empty home keeps Helm away from the user's own clusters.
        self.environment = {"PATH": os.environ["PATH"], "HOME": self.enterContext(tempfile.TemporaryDirectory())}

    def helm(self, *flags: str) -> subprocess.CompletedProcess[str]:
        command = ["helm", "template", "qiang", str(CHART), "--namespace=shop", f"--set={VALUES}", *flags]
        return subprocess.run(command, capture_output=True, text=True, env=self.environment, timeout=120)

    def render(self, *flags: str) -> str:
        result = self.helm(*self.with_cluster, *flags)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def test_an_installation_gives_the_sink_the_role_events_and_an_upgrade_keeps_it(self) -> None:
        installed = self.render()
        self.assertIn("events", roles_of(installed))
        self.assertEqual(mounted_tokens(installed), ["feed-token", "events-token"])

        store_secret(secret_of(installed))
        upgraded = self.render("--is-upgrade")
        for part in secret_of, mounted_tokens, checksums_of:
            self.assertEqual(part(upgraded), part(installed))

    def test_an_upgrade_adds_the_role_events_only_after_the_operator_has_added_its_token(self) -> None:
        secret = secret_of(self.render())
        token = secret.pop("events-token")
        store_secret(secret)
        upgraded = self.render("--is-upgrade")
        self.assertEqual(roles_of(upgraded), {"admin", "checkout", "feed", "monitor"})
        self.assertEqual(mounted_tokens(upgraded), ["feed-token", "feed-token"])

        store_secret(secret | {"events-token": token})
        narrowed = self.render("--is-upgrade")
        self.assertIn("events", roles_of(narrowed))
        self.assertEqual(mounted_tokens(narrowed), ["feed-token", "events-token"])
        self.assertNotEqual(checksums_of(narrowed), checksums_of(upgraded), "the nodes must restart")

    def test_with_an_existing_secret_the_sink_uses_the_named_key(self) -> None:
        existing = "--set=auth.existingSecret=mine,tls.peerSecret=tls"
        self.assertEqual(mounted_tokens(self.render(existing)), ["feed-token", "feed-token"])
        named = self.render(existing, "--set=sink.tokenKey=events-token")
        self.assertEqual(mounted_tokens(named), ["feed-token", "events-token"])

    def test_a_preview_without_a_cluster_names_its_flag_before_the_trusted_network(self) -> None:
        self.assertRegex(self.helm("--is-upgrade").stderr, "--dry-run=server.*trusted_network")

    def test_the_domain_of_a_generated_certificate_cannot_change(self) -> None:
        # DER encodes the length of the long name differently.
        for domain in "cluster.local", ".".join(["long-domain"] * 15):
            Api.pages.pop(SECRET, None)
            store_secret(secret_of(self.render(f"--set=clusterDomain={domain}")))
            self.render("--is-upgrade", f"--set=clusterDomain={domain}")

            for other in "corp.example", domain[:-1]:
                refused = self.helm(*self.with_cluster, "--is-upgrade", f"--set=clusterDomain={other}")
                self.assertIn("Set clusterDomain back", refused.stderr)


if __name__ == "__main__":
    unittest.main()
