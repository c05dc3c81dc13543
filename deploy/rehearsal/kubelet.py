"""Replaces the scheduler, the kubelet and the cluster's DNS: runs each pod's container, and reports its status."""

import base64
import contextlib
import re
import shutil
import ssl
import time
import urllib.error
import urllib.request

from container import IMAGE_ENTRYPOINT, Container
from control_plane import NAMESPACE, PORT
from network import GATEWAY
from support import background, check

DOMAIN = f"{NAMESPACE}.svc.cluster.local"
ZONE_LABEL = "topology.kubernetes.io/zone"
ZONES = ["zone-a", "zone-b", "zone-c"]

# Like the kubelet's, the probes do not verify certificates.
PROBE_TLS = ssl.create_default_context()
PROBE_TLS.check_hostname, PROBE_TLS.verify_mode = False, ssl.CERT_NONE


def secret_value(api, name, key):
    return base64.b64decode(api.call("GET", f"secrets/{name}")["data"][key]).decode()


def claim_folder(api, name):
    """The name of a claim's folder. A new claim with the same name gets a new, empty folder."""
    return f"{name}-{api.call('GET', f'persistentvolumeclaims/{name}')['metadata']['uid']}"


class Pod:
    def __init__(self, kubelet, manifest):
        self.api, self.machine, self.spec = kubelet.api, kubelet.machine, manifest["spec"]
        self.name, self.uid, self.labels = (manifest["metadata"][key] for key in ["name", "uid", "labels"])
        (self.definition,) = self.spec["containers"]
        self.is_ready = self.is_deleted = False
        self.starts, self.container = 0, None
        self.lost_zones, self.zone = kubelet.lost_zones, None

    def _choose_zone(self) -> str | None:
        """The first zone that the pod allows and that is not lost."""
        allowed = [zone for zone in ZONES if self.spec.get("nodeSelector", {}).get(ZONE_LABEL, zone) == zone]
        if affinity := self.spec.get("affinity", {}).get("nodeAffinity"):
            terms = affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"]
            expressions = [expression for term in terms for expression in term["matchExpressions"]]
            check(len(expressions) == len(terms) and all(it["key"] == ZONE_LABEL for it in expressions), terms)
            allowed = [zone for zone in allowed if any(zone in it["values"] for it in expressions)]
        return next((zone for zone in allowed if zone not in self.lost_zones), None)

    def live(self):
        while not (zone := self._choose_zone()):
            if self.is_deleted:
                return
            time.sleep(0.5)
        self.zone = zone
        self.api.call("POST", f"pods/{self.name}/binding", {"metadata": {"name": self.name}, "target": {"name": "m"}})
        container = self.container = self._create()
        self._supervise()
        while not self.is_deleted or self.zone in self.lost_zones:
            time.sleep(0.2)
        self.is_ready = False
        if container.process.poll() is None:
            if hook := self.definition.get("lifecycle"):
                container.execute(*hook["preStop"]["exec"]["command"])
            container.process.terminate()
            container.process.wait(self.spec["terminationGracePeriodSeconds"])
        self.container = None
        container.remove()
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        with contextlib.suppress(urllib.error.HTTPError):
            self.api.call("DELETE", f"pods/{self.name}", options)

    def _create(self):
        environment = {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": PORT}
        # The chart turns these off. They are set anyway, as in a pod from another manifest.
        environment |= {"QIANG_SERVICE_HOST": "10.96.0.9", "QIANG_PORT": "tcp://10.96.0.9:7400"}

        for source in self.definition.get("envFrom", []):
            environment |= self.api.call("GET", f"configmaps/{source['configMapRef']['name']}").get("data", {})

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda it: environment.get(it[1], it[0]), text).replace("$$", "$")

        for variable in self.definition["env"]:
            match variable:
                case {"value": value}:
                    value = expand(value)
                case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                    value = secret_value(self.api, name, key)
                case _:
                    check(variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name", f"unsupported: {variable}")
                    value = self.name
            environment[variable["name"]] = value
        volumes = {volume["name"]: self._volume(volume) for volume in self.spec["volumes"]}
        mounts = [(volumes[m["name"]], m["mountPath"], m.get("readOnly")) for m in self.definition["volumeMounts"]]
        command = self.definition.get("command", IMAGE_ENTRYPOINT) + self.definition.get("args", [])
        user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        return Container(self.machine, self.name, [expand(word) for word in command], environment, mounts, user)

    def _volume(self, volume):
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        group = self.spec["securityContext"]["fsGroup"]
        path = self.machine.volume(
            claim_folder(self.api, claim) if claim else f"{self.uid}-{volume['name']}", 0, group, 0o2775
        )
        if claim:
            (path / "lost+found").mkdir(0o700, exist_ok=True)
        elif secret := volume.get("secret"):
            keys = self.api.call("GET", f"secrets/{secret['secretName']}")["data"]
            for item in secret.get("items", [{"key": key, "path": key} for key in keys]):
                (path / item["path"]).write_text(secret_value(self.api, secret["secretName"], item["key"]))
                (path / item["path"]).chmod(secret["defaultMode"])
        elif "projected" in volume:
            token = self.api.call("POST", f"serviceaccounts/{self.spec['serviceAccountName']}/token", {"spec": {}})
            (path / "token").write_text(token["status"]["token"])
            shutil.copy(self.api.ca, path)
        return path

    def _supervise(self):
        """Restarts and probes the container until the pod is deleted or has finished."""
        probe = self.definition.get("readinessProbe")
        self.container.start()
        self.starts, failures, reported = 1, 0, None
        while not self.is_deleted:
            if self.zone in self.lost_zones:
                self._lose_machine()
                reported = None
                continue
            code, policy = self.container.process.poll(), self.spec["restartPolicy"]
            if (code is not None and policy == "Never") or (code == 0 and policy == "OnFailure"):
                self.is_ready = False
                return self._report("Failed" if code else "Succeeded")
            if code is not None:
                self.is_ready = False
                self.starts += 1
                self.container.start()
            elif not probe or self._passes(probe):
                self.is_ready, failures = True, 0
            elif (failures := failures + 1) >= probe["failureThreshold"]:
                self.is_ready = False
            if reported != self.is_ready:
                reported = self.is_ready
                self._report("Running")
            time.sleep(probe["periodSeconds"] if probe else 1)

    def _lose_machine(self) -> None:
        """Kills the container, and returns when its zone is back."""
        self.container.process.kill()
        self.is_ready = False
        self._report("Running", is_machine_silent=True)
        while self.zone in self.lost_zones:
            time.sleep(0.2)

    def _passes(self, probe):
        get = probe["httpGet"]
        port = next(port["containerPort"] for port in self.definition["ports"] if port["name"] == get["port"])
        url = f"{get['scheme'].lower()}://{self.container.address}:{port}{get['path']}"
        try:
            urllib.request.urlopen(url, timeout=probe["timeoutSeconds"], context=PROBE_TLS).close()
        except OSError:
            return False
        return True

    def is_live(self):
        return self.container and all(self._passes(self.definition[key]) for key in ["startupProbe", "livenessProbe"])

    def _report(self, phase, is_machine_silent=False):
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        # For a silent machine, Kubernetes changes only the condition Ready.
        states = {"Ready": self.is_ready, "ContainersReady": self.is_ready or is_machine_silent}
        conditions = [{"type": kind, "status": str(holds), "lastTransitionTime": now} for kind, holds in states.items()]
        container = {key: self.definition[key] for key in ["name", "image"]} | {"started": phase == "Running"}
        status = {"phase": phase, "conditions": conditions, "containerStatuses": [container]}
        self.api.call("PATCH", f"pods/{self.name}/status", {"status": status})


class Kubelet:
    def __init__(self, machine, api):
        self.machine, self.api = machine, api
        self.pods, self.services = {}, []
        self.lost_zones: set[str] = set()
        background(self._watch)

    def _watch(self):
        while True:
            self.services = self.api.call("GET", "services")["items"]
            pods = {}
            for manifest in self.api.call("GET", "pods")["items"]:
                name = manifest["metadata"]["name"]
                pod = self.pods.get(name)
                if not pod or pod.uid != manifest["metadata"]["uid"]:
                    pod = Pod(self, manifest)
                    background(pod.live)
                pod.is_deleted = "deletionTimestamp" in manifest["metadata"]
                pods[name] = pod
            # Kubernetes removes a finished pod without waiting for the kubelet.
            for pod in set(self.pods.values()) - set(pods.values()):
                pod.is_deleted = True
            self.pods = pods
            time.sleep(0.5)

    def address(self, name):
        container = (pod := self.pods.get(name)) and pod.container
        return container and container.address

    def resolve(self, name):
        """The addresses of SERVICE.DOMAIN or POD.SERVICE.DOMAIN."""
        addresses = []
        for service in self.services:
            spec, service_name = service["spec"], service["metadata"]["name"]
            for pod in self.pods.values():
                names = [f"{service_name}.{DOMAIN}"]
                if pod.spec.get("subdomain") == service_name:
                    names.append(f"{pod.spec['hostname']}.{service_name}.{DOMAIN}")
                is_published = pod.is_ready or spec.get("publishNotReadyAddresses")
                if name in names and is_published and spec["selector"].items() <= pod.labels.items():
                    addresses.append(self.address(pod.name))
        return [address for address in addresses if address]
