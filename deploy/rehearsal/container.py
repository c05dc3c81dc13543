"""Runs a command as a container engine would: with its own address, user and read-only root.

The host's /usr replaces the image. The default environment and entry point come from the Containerfile.
"""

import json
import re
import shlex
import shutil
import tempfile
from pathlib import Path

from network import GATEWAY
from support import ROOT, run, spawn, wait_until

CONTAINERFILE = (ROOT / "server/package/Containerfile").read_text().replace("\\\n", " ")


def instruction(name):
    return re.findall(f"^{name} (.*)", CONTAINERFILE, re.MULTILINE)[-1]


IMAGE_ENVIRONMENT = dict(pair.split("=", 1) for pair in instruction("ENV").split())
IMAGE_ENTRYPOINT = json.loads(instruction("ENTRYPOINT"))
IMAGE_USER = instruction("USER")


class Container:
    def __init__(self, machine, name, command, environment, mounts, user=IMAGE_USER):
        """`mounts` is a list of (host path, container path, is read-only). `command` does not start yet."""
        self.machine, self.name, self.command, self.user = machine, name, command, user
        self.environment = {"PATH": "/opt/bin:/usr/sbin:/usr/bin", **IMAGE_ENVIRONMENT, **environment}
        self.host, self.address = machine.network.add_host()
        self.log = machine.work / f"{name}.log"
        self.process = None
        self.root = Path(tempfile.mkdtemp(dir=machine.work / "roots"))
        self.root.chmod(0o755)
        for folder in ["etc", "proc", "dev", "tmp"]:
            (self.root / folder).mkdir()
        for link in ["bin", "lib", "lib64"]:
            (self.root / link).symlink_to(f"usr/{link}")
        (self.root / "etc/resolv.conf").write_text(f"nameserver {GATEWAY}\n")
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        self.mounts = [("/usr", "/usr", True), (machine.work / "bin", "/opt/bin", True), *mounts]
        self.mounts += [(folder, folder, True) for folder in machine.library_folders]
        for source, target, _ in self.mounts:
            point = self.root / target.lstrip("/")
            point.parent.mkdir(parents=True, exist_ok=True)
            point.mkdir(exist_ok=True) if Path(source).is_dir() else point.touch()

    def _wrap(self, command):
        root = self.root
        steps = [["mount", "--bind", "-o", "ro", root, root]]
        steps += [["mount", "--rbind", folder, f"{root}{folder}"] for folder in ["/proc", "/dev"]]
        for source, target, is_read_only in self.mounts:
            steps.append(["mount", "--bind", "-o", "ro" if is_read_only else "rw", source, f"{root}{target}"])
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        steps.append(
            ["exec", "chroot", f"--userspec={self.user}", "--groups=", root, "env", "-i", *variables, *command]
        )
        return ["ip", "netns", "exec", self.host, "sh", "-ec", "\n".join(shlex.join(map(str, s)) for s in steps)]

    def start(self):
        self.process = spawn(self.log, *self._wrap(self.command))
        return self

    def execute(self, *command):
        return run(*self._wrap(command))

    def remove(self):
        self.process.kill()
        self.process.wait()
        self.machine.network.remove_host(self.host)


class Machine:
    """What the pods share: the working folder, the network and the binaries."""

    def __init__(self, work, network, qiang, qiang_load):
        self.work, self.network, self.qiang_load = work, network, qiang_load
        for folder in ["bin", "roots", "volumes"]:
            (work / folder).mkdir()
        self.qiang = shutil.copy(qiang, work / "bin/qiang")
        # A development binary may load a precompiled RocksDB from a folder outside /usr.
        libraries = re.findall(r"=> (/(?!usr/|lib).*) \(0x", run("ldd", self.qiang))
        self.library_folders = sorted({str(Path(library).parent.resolve()) for library in libraries})

    def volume(self, name, user=0, group=0, mode=0o755):
        path = self.work / "volumes" / name
        if not path.exists():
            path.mkdir()
            shutil.chown(path, user, group)
            path.chmod(mode)
        return path


class Database:
    """The host's MariaDB, with the database and the user that the sink expects."""

    def __init__(self, machine, name, password):
        home = machine.volume(name)
        host, self.address = machine.network.add_host()
        self.socket = f"--socket=/run/{name}.sock"
        common = ["--no-defaults", f"--datadir={home}", "--user=root", "--skip-name-resolve"]
        run("mariadb-install-db", *common, "--skip-test-db")
        command = ["ip", "netns", "exec", host, "mariadbd", *common, self.socket]
        self.process = spawn(machine.work / f"{name}.log", *command)
        wait_until("MariaDB is up", lambda: self.query("SELECT 1"))
        self.query(f"CREATE DATABASE qiang; GRANT ALL ON qiang.* TO qiang IDENTIFIED BY '{password}'")

    def query(self, statement):
        return run("mariadb", "--no-defaults", self.socket, "--skip-column-names", "--execute", statement).strip()
