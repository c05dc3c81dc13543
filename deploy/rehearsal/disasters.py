"""The disaster procedures of docs/operations/kubernetes.md, step by step."""

from __future__ import annotations

import re
import secrets
import shutil
import time
import urllib.request
from typing import TYPE_CHECKING

from control_plane import NAMESPACE
from kubelet import ZONES, claim_folder
from sale import Sale
from support import ROOT, Failure, check, say, wait_until

if TYPE_CHECKING:
    from chart import Release

# The release has this value by now. Repeating it keeps the pods up to date.
IMAGE = "image.tag=next"


def grab(sale: Sale) -> None:
    name = secrets.token_hex(4)
    wait_until("a promotion is created", lambda: sale.qiang("promo", "create", name, "--quantity=1"))
    order = ["--order", name, "--pin", name, "--ip=203.0.113.9", f"{name}:1"]
    wait_until("a grab is granted", lambda: sale.qiang("grab", *order))


def delete_restore_job(release: Release) -> None:
    release.api.call("DELETE", f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs/qiang-restore?propagationPolicy=Background")


def refuse_to_restore_beside_a_cluster(release: Release, sale: Sale) -> None:
    before = {pod.uid for pod in release.pods()}
    try:
        release.helm_upgrade(IMAGE, "restore.enabled=true")
    except Failure:
        check("belongs to a cluster" in release.log("qiang-restore"), release.log("qiang-restore"))
    else:
        raise Failure("a restore ran beside a live cluster")
    delete_restore_job(release)
    check({pod.uid for pod in release.pods()} == before, "the refused restore restarted a node")
    grab(sale)
    say("ok: a restore beside the live cluster was refused")


def upgrade_without_a_zone(release: Release, sale: Sale) -> None:
    survivors = {pod.uid for pod in release.pods() if pod.zone != "zone-a"}
    release.kubelet.lost_zones.add("zone-a")
    wait_until("the pods of zone a are unready", lambda: release.unready() == {"qiang-a-0", "qiang-a-1"})
    release.helm_upgrade(IMAGE, "podAnnotations.restarted=yes")
    check(survivors <= {pod.uid for pod in release.pods()}, "the upgrade restarted a surviving node")
    log = release.log("qiang-rollout")
    check("Outdated pods: qiang-b-0 qiang-b-1 qiang-witness-0" in log, log)
    grab(sale)
    release.kubelet.lost_zones.clear()
    wait_until("zone a is back", lambda: not release.unready())
    sale.wait_for_all_nodes()
    say("ok: an upgrade succeeded while a zone was lost, and restarted no surviving node")


def wait_for_refusals_to_found(release: Release, logged: dict[str, int]) -> None:
    """`logged` has the length of each pod's log before its restart."""

    def are_waiting() -> bool:
        return all("founds none without --expect" in release.log(name)[start:] for name, start in logged.items())

    wait_until("all nodes wait for a cluster", are_waiting)


def lose_all_volumes(release: Release, sale: Sale) -> None:
    sold, old = sale.sold(), release.pods()
    started = time.monotonic()

    def is_archived() -> bool:
        (archiver,) = (name for name in release.kubelet.pods if name.startswith("qiang-archiver"))
        elapsed = time.monotonic() - started
        with urllib.request.urlopen(f"http://{release.kubelet.address(archiver)}:7410/metrics", timeout=5) as response:
            lag = re.search(r"^qiang_archive_lag_seconds (\S+)", response.read().decode(), re.MULTILINE)
        return bool(lag) and float(lag[1]) < elapsed

    wait_until("the archive has every order", is_archived)
    # A node that has met the old cluster founds no other anyway, so all of them are killed first.
    release.kubelet.lost_zones.update(ZONES)
    wait_until("all nodes are dead", lambda: all(pod.container.process.poll() is not None for pod in old))
    release.api.call("DELETE", "persistentvolumeclaims?labelSelector=app.kubernetes.io/component=node")
    release.api.call("DELETE", "pods?labelSelector=app.kubernetes.io/component=node")
    logged = {pod.name: len(release.log(pod.name)) for pod in old}
    wait_until("the pods are deleted", lambda: all(pod.is_deleted for pod in old))
    release.kubelet.lost_zones.clear()
    wait_for_refusals_to_found(release, logged)
    say("ok: after the loss of all volumes, the nodes founded no cluster, although foundCluster is true")

    release.helm_upgrade(IMAGE, "restore.enabled=true")
    print(release.log("qiang-restore"))
    delete_restore_job(release)
    release.restart_all()
    release.helm_upgrade(IMAGE)
    sale.wait_for_all_nodes()
    check(sale.status()["cluster_id"] != sale.cluster_id, "the restored cluster has the old id")
    check(sale.sold() == sold, f"{sold} units were sold, but the restored cluster has {sale.sold()}")
    sale.qiang("raft", "take-over", "--yes", server=sale.targets[0])
    grab(sale)
    say(f"ok: the restore Job brought back all {sold} sold units, and five voters sell again")


def reinstall_on_empty_disks(release: Release) -> None:
    api, names = release.api, [pod.name for pod in release.pods()]
    claims = "persistentvolumeclaims?labelSelector=app.kubernetes.io/component="

    def delete_claims(component: str) -> None:
        api.call("DELETE", claims + component)
        wait_until("the claims are deleted", lambda: not api.call("GET", claims + component)["items"])

    def uninstall() -> None:
        api.helm("uninstall", "qiang")
        wait_until("the pods are deleted", lambda: not release.pods())
        # The archive alone would prevent a founding.
        delete_claims("archiver")

    def is_recorded() -> bool:
        recorded = api.call("GET", "configmaps/qiang-founding")["metadata"]["annotations"].get("qiang/cluster-time", "")
        return all(
            claim["metadata"]["creationTimestamp"] <= recorded for claim in api.call("GET", claims + "node")["items"]
        )

    wait_until("the Job's record covers the claims", is_recorded)
    uninstall()
    own_archive = "--set=allowSharedZone=true,archive.enabled=true,archive.existingClaim=mine"
    api.helm("install", "qiang", ROOT / "deploy/helm/qiang", own_archive, "--dry-run=server", account="without-claims")
    say("ok: with archive.existingClaim, an installation reads no claim")

    for name in names:
        shutil.rmtree(release.machine.volume(claim_folder(api, f"data-{name}")))
    logged = {name: len(release.log(name)) for name in names}
    notes = release.helm_install()
    check("an earlier cluster has left its volume claims" in notes, notes)
    wait_for_refusals_to_found(release, logged)
    say("ok: a new installation on empty disks founded no cluster")

    uninstall()
    release.helm_install("--set=foundCluster=false")
    check('EXPECT: "0"' in release.preview_upgrade(), "an upgrade that turns foundCluster on ignores the old claims")
    say("ok: an upgrade that turns foundCluster on founds no cluster on the old claims")

    uninstall()
    delete_claims("node")
    # A failed upgrade from the chart 0.4.0 leaves this annotation.
    kept = api.call("GET", "configmaps/qiang-founding")
    kept["metadata"]["annotations"]["qiang/had-cluster"] = "a node was ready"
    api.call("PUT", "configmaps/qiang-founding?fieldManager=helm", kept)
    release.helm_install()
    release.wait_for_new_pods()
    say("ok: a new installation founded a cluster after the claims were deleted")
