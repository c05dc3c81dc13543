"""Renders upgrades of the chart beside an earlier Secret. A mock of Kubernetes' API serves that Secret to `lookup`."""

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
