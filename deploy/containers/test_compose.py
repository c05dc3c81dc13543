"""The unchanged compose.yaml, except Grafana, with faults during a sale."""

import subprocess
import threading

import images
from podman import Container, ContainerTest, podman, run, wait_until
from sale import Sale, Shop, request

NODES = ["node-1", "node-2", "node-3", "node-4"]
SERVICES = ["secrets", *NODES, "mariadb", "sink", "prometheus"]
PUBLISHED = [f"127.0.0.1:{port}" for port in range(7400, 7404)]
PROMETHEUS = "127.0.0.1:9090"


def compose(*arguments: str) -> str:
    file = images.build_all() / "deploy/compose.yaml"
    options = ["--in-pod=false", f"--file={file}", f"--podman-build-args={' '.join(images.BUILD_OPTIONS)}"]
    return run("env", "BINARY=packaged", "podman-compose", *options, *arguments, timeout_s=images.BUILD_TIMEOUT_S)


def container(service: str) -> Container:
    return Container(f"qiang_{service}_1")


def recreate(service: str) -> None:
    compose("up", "--detach", "--no-deps", "--no-recreate", "--no-build", service)


def run_health_checks(is_over: threading.Event) -> None:
    """podman leaves this to systemd's timers, and there is no systemd here."""
    while not is_over.wait(2):
        for name in podman("ps", "--quiet", "--filter=health=starting").split():
            subprocess.run(["podman", "healthcheck", "run", name], capture_output=True)


def scraped_services() -> set[str]:
    series = request(PROMETHEUS, "/api/v1/query?query=up==1")[1]["data"]["result"]
    return {one["metric"]["instance"].split(":")[0] for one in series}


class Compose(ContainerTest):
    def setUp(self) -> None:
        super().setUp()
        is_over = threading.Event()
        checker = threading.Thread(target=run_health_checks, args=[is_over])
        checker.start()
        self.addCleanup(checker.join)
        self.addCleanup(is_over.set)

    def test_a_sale_survives_the_loss_of_containers_and_of_a_volume(self) -> None:
        compose("up", "--detach", *SERVICES)
        shop = Shop(container("node-1").execute("cat", "/run/qiang/admin.token"), lambda: PUBLISHED)
        with Sale(shop) as sale:
            leader = container(f"node-{shop.expect('/v1/cluster')['shards'][0]['leader']}")
            leader.signal("KILL")
            self.assertEqual(leader.wait(), 137)
            podman("start", leader.name)
            sale.survived("the leader was killed")

            container("node-2").remove()
            recreate("node-2")
            sale.survived("node-2 has a new container")

            container("node-3").remove()
            podman("volume", "rm", "qiang_node-3")
            recreate("node-3")
            sale.survived("node-3 lost its volume")

            self.assertEqual(container("sink").stop(), 0)
            self.assertEqual(container("node-4").stop(), 0)
            compose("down")
            compose("up", "--detach", *SERVICES)
            sale.survived("down and up, with the same token")

        container("node-1").execute("qiang", "flows", "verify")
        self.assertIn("events", container("sink").execute("qiang", "token", "show").split())
        wait_until("MariaDB has all orders", lambda: images.count_orders(container("mariadb")) == len(sale.orders))
        wait_until("Prometheus scrapes the nodes and the sink", lambda: scraped_services() == {*NODES, "sink"})
        self.assertTrue(request(PROMETHEUS, "/api/v1/rules")[1]["data"]["groups"], "Prometheus has no alerts")

    def test_empty_nodes_found_no_second_cluster_until_all_volumes_are_deleted(self) -> None:
        def found() -> str:
            compose("up", "--detach", "secrets", *NODES)
            wait_until("node-1 is healthy", lambda: podman("healthcheck", "run", container("node-1").name) == "")
            token = container("node-1").execute("cat", "/run/qiang/admin.token")
            return Shop(token, lambda: PUBLISHED).wait_for_all_nodes()

        first = found()
        # The second case is also the state of a project that is older than the volume `founding`.
        for lost in [NODES, [*NODES, "founding"]]:
            compose("down")
            podman("volume", "rm", *(f"qiang_{volume}" for volume in lost))
            compose("up", "--detach", "secrets", *NODES)
            for node in NODES:
                container(node).wait_for_log("founds none without --expect")

        compose("down", "--volumes")
        self.assertNotEqual(found(), first)
