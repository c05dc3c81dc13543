"""Uses a view as `gunicorn --preload` does. The argument is the URL of a mock node, whose price rises at each poll."""

import os
import sys
import time
import warnings

import qiang

# Python warns of every fork in a process with threads.
warnings.simplefilter("ignore", DeprecationWarning)

client = qiang.Client([sys.argv[1]], timeout=30)
view = client.sales_view("web")


def price() -> int:
    offer = view.best_offer("tea", "CNY")
    assert offer and offer.current_price_cents
    return offer.current_price_cents


assert view.wait_until_fresh(30)
if child := os.fork():
    # The view is never closed, and must not keep the process alive.
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
inherited, deadline = price(), time.monotonic() + 30
while price() == inherited:
    assert time.monotonic() < deadline, "the child does not poll"
    time.sleep(0.05)
print("ok")
