"""The pods of the Helm chart. deploy/rehearsal covers its Jobs, upgrades and restores."""

import json
import secrets
import socket

import images
from podman import Container, ContainerTest, podman, wait_until
from release import NETWORK, Release, create_secret
from sale import Sale, request

ONE_NODE = "dataCentres.a.replicas=1,dataCentres.b=null"
TWO_NODES = "dataCentres.a.replicas=1,dataCentres.b.replicas=1"
IPV6_ONLY = "--subnet=fd00:74::/64"


def ping_redis(node_address: str) -> bytes:
    host = node_address.rpartition(":")[0].strip("[]")
    with socket.create_connection((host, 6379), timeout=5) as connection:
        connection.sendall(b"*1\r\n$4\r\nPING\r\n")
        return connection.recv(100)


class Chart(ContainerTest):
    @classmethod
    def setUpClass(cls) -> None:
        images.build_all()

    def test_a_sale_survives_the_loss_of_pods_and_of_a_claim(self) -> None:
        podman("network", "create", NETWORK)
        release = Release("archive.enabled=true")
        release.start(*release.nodes)
        with Sale(release.shop) as sale:
            release.start("qiang-archiver")
            release.delete("qiang-a-0")
            release.start("qiang-a-0")
            sale.survived("a pod was replaced")

            release.lose_claim("qiang-a-1")
            release.start("qiang-a-1")
            sale.survived("a pod lost its claim")

            release.delete(*release.nodes)
            release.start(*reversed(release.nodes))
            sale.survived("all pods have new addresses")

        node = release.container("qiang-b-1")
        node.execute("qiang", "flows", "verify", f"--token={release.shop.token}")
        ended_at = node.execute("date", "--utc", "+%FT%T.%3NZ")

        def is_archived() -> bool:
            return any(it["progress_at"] > ended_at for it in release.shop.expect("/v1/cluster")["archivers"])

        wait_until("the archive has the whole sale", is_archived)
        self.assertEqual(release.container("qiang-archiver").stop(), 0)
        restore = ["restore", "/backup/archive", "--data-dir=/var/lib/qiang/data", "--copy", "--output=json"]
        restored = podman("run", "--rm", "--volume=qiang-archive:/backup:ro", images.QIANG, *restore)
        self.assertEqual(json.loads(restored)["held_orders"], len(sale.orders))

    def test_all_ports_work_on_pods_with_only_ipv6(self) -> None:
        podman("network", "create", IPV6_ONLY, NETWORK)
        release = Release(TWO_NODES, "settings.http.listen=[::]:7400,redis.enabled=true,archive.enabled=true")
        release.start(*release.nodes)
        self.assertRegex(release.addresses["qiang-a-0"], r"^\[fd00:74::")
        with Sale(release.shop):
            release.start("qiang-archiver")
            self.assertEqual(ping_redis(release.addresses["qiang-a-0"]), b"+PONG\r\n")
            metrics = release.addresses["qiang-archiver"]
            wait_until("the archiver serves metrics", lambda: request(metrics, "/metrics")[0] == 200)
            wait_until("the archiver reaches a node", lambda: release.shop.expect("/v1/cluster")["archivers"])

    def test_no_listen_setting_makes_a_pod_with_ipv4_unreachable(self) -> None:
        podman("network", "create", NETWORK)
        for http, peer in [("[::]:7400", "[::]:7500"), ("127.0.0.1:8080", "127.0.0.1:7500")]:
            release = Release(TWO_NODES, f"settings.http.listen={http},settings.peer.listen={peer}")
            release.start(*release.nodes)
            release.shop.wait_for_all_nodes()
            for node in release.nodes:
                release.lose_claim(node)

    def start_mariadb_with_tls(self) -> Container:
        """Starts a database that accepts only TLS, and creates the Secrets `database` and `database-ca`."""
        files = f"--volume={self.folder}:/files"
        podman("run", "--rm", "--user=0", files, images.QIANG, "init", "/files/tls", "--node=a=mariadb")
        password = secrets.token_hex()
        (self.folder / "password").write_text(password)
        create_secret("database", {"password": password})
        create_secret("database-ca", {"ca.crt": (self.folder / "tls/authority.pem").read_text()})
        variables = ["MARIADB_DATABASE=qiang", "MARIADB_USER=qiang", "MARIADB_PASSWORD_FILE=/files/password"]
        options = [f"--network={NETWORK}", f"{files}:U", *(f"--env={variable}" for variable in variables)]
        tls = ["--ssl-cert=/files/tls/mariadb/node.pem", "--ssl-key=/files/tls/mariadb/node.key"]
        mariadb = Container.start("mariadb", *options, images.MARIADB, *tls, "--require-secure-transport")
        wait_until("MariaDB is up", lambda: mariadb.execute("healthcheck.sh"))
        return mariadb

    def test_the_sink_trusts_the_databases_ca_and_keeps_the_files_of_a_reconcile(self) -> None:
        podman("network", "create", NETWORK)
        mariadb = self.start_mariadb_with_tls()
        release = Release(
            ONE_NODE,
            "sink.enabled=true,sink.passwordSecret=database,sink.caSecret=database-ca",
            "sink.database=mysql://qiang@mariadb/qiang?root_cert_path=/etc/qiang/database-ca/ca.crt",
            "sink.args={--create-tables,--reconcile=lost,--force}",
        )
        release.start("qiang-a-0")
        release.shop.create(1)
        self.assertEqual(release.shop.grab("forgotten-order"), "granted")
        release.start("qiang-sink")
        wait_until("MariaDB has the order", lambda: images.count_orders(mariadb) == 1)

        # No Job has recorded the founding, so the node founds a cluster that lacks the order.
        release.delete("qiang-sink")
        release.lose_claim("qiang-a-0")
        release.start("qiang-a-0")
        release.shop.create(1)
        release.start("qiang-sink")
        wait_until("the sink has reconciled the tables", lambda: images.count_orders(mariadb) == 0)

        release.delete("qiang-sink")
        release.start("qiang-sink")
        sink = release.container("qiang-sink")
        self.assertIn("forgotten-order", sink.execute("cat", "lost"))
        self.assertRegex(sink.execute("ls"), r"lost\..*\.backup")
