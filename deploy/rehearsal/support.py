"""Commands, deadlines and threads for the rehearsal."""

import os
import subprocess
import threading
import time
import traceback
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

# Generous, because all nodes and Kubernetes share one machine.
DEADLINE_S = 180


class Failure(Exception):
    """A check of the rehearsal failed."""


def say(message):
    print(time.strftime("%H:%M:%S"), message)


def check(condition, message):
    if not condition:
        raise Failure(message)


def run(*command, **options):
    """Returns the command's stdout, or raises a Failure with all its output."""
    done = subprocess.run(command, capture_output=True, text=True, **options)
    check(done.returncode == 0, f"{command[:8]} exited with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def spawn(log, *command, **options):
    with open(log, "a") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)


def wait_until(what, condition):
    """Polls until `condition` returns a true value, and returns that value."""
    deadline, last = time.monotonic() + DEADLINE_S, None
    while time.monotonic() < deadline:
        try:
            if last := condition():
                return last
        except (Failure, OSError) as error:
            last = error
        time.sleep(0.5)
    raise Failure(f"timed out waiting until {what}; last result: {last}")


def background(function, *arguments):
    """Runs a part of the test environment. If that part fails, the rehearsal ends."""

    def guarded():
        try:
            function(*arguments)
        except Exception:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=guarded, daemon=True).start()
