"""A shop on redis-py, with the options of docs/reference/redis.md. Arguments: LIBRARY MODE PORT...

For each line of input, it grabs and prints its server's role. It retries a failed grab, as a shop does.
"""

import functools
import os
import sys
import time

import redis

mode, nodes = sys.argv[2], [("127.0.0.1", int(port)) for port in sys.argv[3:]]


@functools.cache
def shop() -> redis.Redis | redis.RedisCluster:
    """A cluster client reads the topology when it is created, so that can time out like a grab."""
    if mode == "cluster":
        return redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*node) for node in nodes], socket_timeout=1)
    return redis.Sentinel(nodes, socket_timeout=1).master_for("qiang")


def grab(order_id: str) -> str:
    deadline = time.monotonic() + 40
    while True:
        try:
            shop().execute_command("GRAB", order_id, "p", "203.0.113.9", "app", "A", 1)
            return str(shop().info()["role"])
        except (redis.RedisError, redis.exceptions.RedisClusterException):
            assert time.monotonic() < deadline
            time.sleep(0.05)


for step, _ in enumerate(sys.stdin):
    print(grab(f"{os.getpid()}-{step}"), flush=True)
