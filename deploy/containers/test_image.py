"""The image, used as docs/operations/container.md describes."""

import secrets

import images
from podman import Container, ContainerTest, podman
from sale import Shop

TOKEN = secrets.token_hex(32)
VOLUME = "--volume=qiang:/var/lib/qiang"
SHOP = Shop(TOKEN, lambda: ["127.0.0.1:7400"])

# With `expect`, a node that does not find its data founds a new cluster, and sells the stock again.
FOUNDING = '[discovery]\npeers = ["127.0.0.1:7500"]\nexpect = 1\n'
OWN_DATA_DIR = '[node]\ndata_dir = "/data/node"\n'


def serve(options: list[str], *flags: str) -> Container:
    tokens = [f"--env=QIANG_HTTP__ADMIN_TOKENS={TOKEN}", f"--env=QIANG_TOKEN={TOKEN}"]
    return Container.start("node", "--publish=7400:7400", *tokens, *options, images.QIANG, "serve", *flags)


def sell_the_only_unit() -> None:
    SHOP.create(1)
    assert SHOP.grab("first") == "granted"


class Image(ContainerTest):
    @classmethod
    def setUpClass(cls) -> None:
        images.build_all()

    def serve_with_file(self, settings: str, *options: str) -> Container:
        (self.folder / "node.toml").write_text(settings)
        mounts = [f"--volume={self.folder}:/etc/qiang:ro", "--volume=orders:/data:U"]
        return serve([*mounts, *options], "--config=/etc/qiang/node.toml")

    def test_a_node_refuses_to_start_without_a_token(self) -> None:
        node = Container.start("node", images.QIANG, "serve", "--bootstrap")
        self.assertEqual(node.wait(), 2)
        self.assertIn("token", node.log())

    def test_a_node_refuses_to_start_on_an_empty_volume(self) -> None:
        node = serve([VOLUME])
        self.assertEqual(node.wait(), 2)
        self.assertIn("--bootstrap", node.log())

    def test_orders_survive_every_way_to_end_a_container(self) -> None:
        node = serve([VOLUME], "--bootstrap")
        SHOP.create(3)
        for signal, exit_code in {"INT": 0, "TERM": 0, "KILL": 137}.items():
            self.assertEqual(SHOP.grab(signal), "granted")
            node.signal(signal)
            self.assertEqual(node.wait(), exit_code)
            node.remove()
            node = serve([VOLUME])
            SHOP.expect(f"/v1/orders/{signal}")
        self.assertEqual(SHOP.grab("late"), "sold_out")
        node.execute("qiang", "flows", "verify")

    def test_a_node_needs_no_privilege_and_writes_only_to_its_volume(self) -> None:
        node = serve([VOLUME, "--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL"], "--bootstrap")
        sell_the_only_unit()
        podman("healthcheck", "run", node.name)
        self.assertEqual(node.execute("stat", "--format=%u:%g", "/proc/1"), "740:740")
        self.assertEqual(node.execute("stat", "--format=%u %a", "/var/lib/qiang"), "740 700")
        self.assertEqual(node.stop(), 0)

    def test_the_command_line_knows_time_zones(self) -> None:
        node = serve([VOLUME], "--bootstrap")
        SHOP.wait_for_all_nodes()
        create = ["qiang", "promo", "create", "tea", "--quantity=1", "--starts-at=2099-01-01T00:00:00Z", "--yes"]
        self.assertRegex(node.execute("env", "TZ=Asia/Shanghai", *create), "2099-01-01.08:00")

    def test_the_data_dir_of_a_mounted_file_holds_the_orders(self) -> None:
        node = self.serve_with_file(OWN_DATA_DIR + FOUNDING)
        sell_the_only_unit()
        node.remove()
        self.serve_with_file(OWN_DATA_DIR + FOUNDING)
        self.assertEqual(SHOP.grab("second"), "sold_out")

    def test_a_node_does_not_leave_its_data_in_the_default_volume_behind(self) -> None:
        # The images up to 0.2.0 set this variable, which overrides the file.
        node = self.serve_with_file(OWN_DATA_DIR + FOUNDING, VOLUME, "--env=QIANG_NODE__DATA_DIR=/var/lib/qiang")
        sell_the_only_unit()
        node.remove()

        node = self.serve_with_file(OWN_DATA_DIR + FOUNDING, VOLUME)
        self.assertEqual(node.wait(), 2)
        self.assertIn("Move that data into node.data_dir, or remove the setting", node.log())
        node.remove()

        self.serve_with_file(FOUNDING, VOLUME)
        self.assertEqual(SHOP.grab("second"), "sold_out")

    def test_a_node_stays_reachable_if_its_file_listens_elsewhere(self) -> None:
        node = self.serve_with_file('[http]\nlisten = "127.0.0.1:8080"\n' + FOUNDING)
        sell_the_only_unit()
        podman("healthcheck", "run", node.name)
        self.assertIn("http.listen in the configuration file has no effect", node.log())

    def test_followers_exit_on_a_signal_although_they_are_process_1(self) -> None:
        node = serve([VOLUME], "--bootstrap")
        sell_the_only_unit()
        options = [f"--network=container:{node.name}", f"--env=QIANG_TOKEN={TOKEN}", images.QIANG]
        for command in [["changes"], ["flows", "tail"]]:
            for signal, exit_code in {"INT": 130, "TERM": 143}.items():
                follower = Container.start(f"{command[0]}-{signal}", *options, *command, "--follow")
                follower.wait_for_log("tea")
                follower.signal(signal)
                self.assertEqual(follower.wait(), exit_code, follower.name)
