"""A real Kubernetes control plane: etcd, the API server and the controllers that the chart needs."""

import json
import os
import secrets
import ssl
import urllib.request

from network import GATEWAY
from support import run, spawn, wait_until

NAMESPACE = "shop"
PORT = 6443
CONTROLLERS = "statefulset,deployment,replicaset,job,disruption,garbagecollector,serviceaccount,pvc-protection"
RBAC = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}"


def rule(group, resources, verbs, names=""):
    return {
        "apiGroups": [group],
        "resources": resources.split(),
        "verbs": verbs.split(),
        "resourceNames": names.split(),
    }


# The rights of Helm's account, which were enough for the chart 0.4.0. Add none: users' accounts would lack it.
MANAGE = "get create patch delete"
RIGHTS = [
    rule("", "secrets", f"{MANAGE} list update"),
    rule("", "services serviceaccounts", MANAGE),
    rule("", "configmaps", "create"),
    rule("", "configmaps", MANAGE, "qiang-founding qiang-founded"),
    rule("", "pods", "list delete"),
    rule("", "pods/eviction", "create"),
    rule("apps", "statefulsets", f"{MANAGE} list"),
    rule("apps", "deployments", MANAGE),
    rule("batch", "jobs", f"{MANAGE} list watch"),
    rule("policy", "poddisruptionbudgets", MANAGE),
    rule("networking.k8s.io", "networkpolicies", MANAGE),
    rule("rbac.authorization.k8s.io", "roles rolebindings", MANAGE),
]
# A release with archive.existingClaim and without a sink does not need these.
CLAIM_RIGHTS = [
    rule("", "persistentvolumeclaims", "get create"),
    rule("", "persistentvolumeclaims", "patch", "qiang-archive qiang-sink"),
]
ACCOUNTS = {"installer": RIGHTS + CLAIM_RIGHTS, "without-claims": RIGHTS}


def create_certificate(folder, names):
    """Writes ca.crt, and a tls.crt with its tls.key that is valid for `names`."""
    folder.mkdir()
    new = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"]
    run(*new, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt", "-addext", "keyUsage=keyCertSign", cwd=folder)
    signed = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=critical,CA:FALSE"]
    signed += ["-addext", f"subjectAltName={names}"]
    run(*new, "-subj", "/CN=leaf", "-keyout", "tls.key", "-out", "tls.crt", *signed, cwd=folder)
    return folder


class ControlPlane:
    def __init__(self, work):
        home = create_certificate(work / "kubernetes", f"IP:{GATEWAY}")
        self.url, self.ca, self.token = f"https://{GATEWAY}:{PORT}", home / "ca.crt", secrets.token_hex()
        self.tls = ssl.create_default_context(cafile=self.ca)
        (home / "users.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "it", "cluster": {"server": self.url, "certificate-authority": str(self.ca)}}],
            "users": [{"name": "it", "user": {"token": self.token}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it", "namespace": NAMESPACE}}],
            "current-context": "it",
        }
        (home / "config").write_text(json.dumps(config))
        (home / "config").chmod(0o600)
        # Nothing of the developer's own Kubernetes or Helm configuration applies.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "KUBECONFIG": str(home / "config")}
        spawn(work / "etcd.log", "etcd", "--data-dir=/run/etcd")
        spawn(
            work / "kube-apiserver.log",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={GATEWAY}",
            f"--secure-port={PORT}",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--authorization-mode=RBAC",
            "--tls-cert-file=tls.crt",
            "--tls-private-key-file=tls.key",
            "--token-auth-file=users.csv",
            "--service-account-issuer=rehearsal",
            "--service-account-key-file=ca.key",
            "--service-account-signing-key-file=ca.key",
            cwd=home,
        )
        # The namespace admits only pods that meet the strictest Pod Security Standard.
        namespace = {"metadata": {"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}
        wait_until("the API server is ready", lambda: self.call("GET", "/readyz"))
        self.call("POST", "/api/v1/namespaces", namespace)
        for name, rules in ACCOUNTS.items():
            self.call("POST", f"{RBAC}/roles", {"metadata": {"name": name}, "rules": rules})
            binding = {"roleRef": {"kind": "Role", "name": name}, "subjects": [{"kind": "User", "name": name}]}
            self.call("POST", f"{RBAC}/rolebindings", {"metadata": {"name": name}, **binding})
        options = ["--kubeconfig=config", f"--controllers={CONTROLLERS}", "--leader-elect=false", "--secure-port=0"]
        spawn(work / "kube-controller-manager.log", "kube-controller-manager", *options, cwd=home)

    def call(self, method, path, body=None):
        """A path without a leading slash names a core resource of the rehearsal's namespace."""
        path = path if path.startswith("/") else f"/api/v1/namespaces/{NAMESPACE}/{path}"
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=30) as response:
            return json.load(response) if "json" in response.headers["Content-Type"] else response.read()

    def helm(self, *arguments, account="installer"):
        return run("helm", *arguments, f"--kube-as-user={account}", env=self.environment)
