"""Commands, deadlines and containers for the tests."""

import http.client
import json
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

CHECKOUT = Path(__file__).resolve().parents[2]

# Generous, because all containers share one machine.
DEADLINE_S = 180

T = TypeVar("T")


def run(*command: str | Path, stdin: str = "", timeout_s: int = DEADLINE_S) -> str:
    """Returns the command's stdout, or fails with all its output."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout_s)
    assert done.returncode == 0, f"{command} exited with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def podman(*arguments: str | Path, stdin: str = "") -> str:
    return run("podman", *arguments, stdin=stdin)


def wait_until(what: str, condition: Callable[[], T]) -> T:
    """Polls until `condition` returns a true value, and returns that value."""
    deadline = time.monotonic() + DEADLINE_S
    last: object = None
    while time.monotonic() < deadline:
        try:
            if value := condition():
                return value
            last = value
        except (AssertionError, OSError, http.client.HTTPException) as error:
            last = error
        time.sleep(0.5)
    raise AssertionError(f"timed out waiting until {what}; last result: {last}")


@dataclass(frozen=True)
class Container:
    name: str

    @classmethod
    def start(cls, name: str, *arguments: str) -> "Container":
        podman("run", "--detach", "--name", name, *arguments)
        return cls(name)

    def execute(self, *command: str) -> str:
        return podman("exec", self.name, *command)

    def inspect(self) -> Any:
        return json.loads(podman("container", "inspect", self.name))[0]

    def log(self) -> str:
        command = ["podman", "logs", self.name]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout

    def wait_for_log(self, text: str) -> None:
        wait_until(f"{self.name} prints {text!r}", lambda: text in self.log())

    def signal(self, name: str) -> None:
        podman("kill", "--signal", name, self.name)

    def wait(self) -> int:
        """Returns the exit code."""
        return int(podman("wait", self.name))

    def stop(self) -> int:
        """Sends the image's stop signal, and returns the exit code. It is 137 if podman had to kill the process."""
        podman("stop", "--time=30", self.name)
        return self.wait()

    def remove(self) -> None:
        """Kills the container, and deletes its anonymous volumes."""
        podman("rm", "--force", "--time=0", "--volumes", self.name)


def remove_everything() -> None:
    podman("pod", "rm", "--all", "--force", "--time=0")
    podman("rm", "--all", "--force", "--depend", "--time=0")
    podman("volume", "rm", "--all", "--force")
    podman("secret", "rm", "--all")
    podman("network", "prune", "--force")


class ContainerTest(unittest.TestCase):
    """A test that starts without containers, and has a folder that any container may read."""

    def setUp(self) -> None:
        remove_everything()
        self.addCleanup(remove_everything)
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.folder.chmod(0o755)

    def tearDown(self) -> None:
        # unittest shows this output only if the test has failed.
        for name in podman("ps", "--all", "--format={{.Names}}").split():
            print(f"---- {name}", *Container(name).log().splitlines()[-30:], sep="\n")
