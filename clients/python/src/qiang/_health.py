"""Checks silent nodes. On suspicion, probes all nodes until one is ready, and so detects an outage."""

import asyncio
import contextlib
import functools
from time import monotonic
from typing import Literal, NamedTuple

from ._http import Http, HttpError, new_headers
from ._idle_watch import IdleWatch
from ._nodes import Node, Nodes
from ._reply import Call

# An outage is known when no node has been ready for this long. A grab with a longer timeout keeps waiting.
OUTAGE_S = 10.0
# A grab counts as new for this long, because its own failure may be what starts the probes.
NEW_GRAB_S = 1.0
PROBE_INTERVAL_S = 0.25
# Enough for a handshake with a distant node.
PROBE_TIMEOUT_S = 1.0
# The probes stop after this long without a failure or a refused grab, because the client may never be closed.
PROBE_IDLE_S = 60.0

# A node that is not ready reports an "outage", or is "recovering". Without its own response, it is "unknown".
Readiness = Literal["ready", "outage", "recovering", "unknown"]


class _Report(NamedTuple):
    readiness: Readiness
    # Why the node sent no response, or empty.
    cause: str = ""


def _is_new_grab(call: Call) -> bool:
    return not call.uncertain and monotonic() < call.refusable_until


class Health:
    def __init__(self, nodes: Nodes, http: Http, hedge_delay_s: float) -> None:
        self._nodes = nodes
        self._http = http
        self._hedge_delay_s = hedge_delay_s
        self._probe_timeout_s = max(hedge_delay_s, PROBE_TIMEOUT_S)
        self._checks: dict[Node, tuple[float, asyncio.Task[_Report]]] = {}
        self._probes: dict[Node, asyncio.Task[None]] = {}
        self._reports: dict[Node, _Report] = {}
        self.idle_watch = IdleWatch(self._check_current_node)
        self._is_probing = False
        # The first failed call since a node was last known to be ready. Failed probes alone prove no outage, because a
        # gateway may block them, or a platform may pause an idle process.
        self._failing_since: float | None = None
        self._needed_at = 0.0
        self._is_outage = False
        # Exists until the first probes have shown whether there is an outage.
        self._first_probes: asyncio.Event | None = None

    async def is_ready(self, node: Node) -> bool:
        """All slow requests to a node share one check for each hedge delay."""
        return (await asyncio.shield(self._shared_check(node, self._hedge_delay_s))).readiness == "ready"

    def failed(self, node: Node) -> None:
        self._nodes.failed(node)
        self._needed_at = monotonic()
        if self._failing_since is None:
            self._failing_since = self._needed_at
        self._start_probes()

    def reset(self) -> None:
        """Ends the outage, or the suspicion of one."""
        self._is_probing, self._failing_since, self._is_outage = False, None, False
        self._reports.clear()
        self._end_first_probes()

    def begin_request(self) -> None:
        for node in self._nodes.take_due(self._probe_timeout_s):
            self._shared_check(node, self._probe_timeout_s).add_done_callback(functools.partial(self._readmit, node))
        if self.idle_watch.is_stale():
            self._start_probes()
        self.idle_watch.record_request()

    def begin_grab(self, call: Call, timeout_s: float) -> None:
        if timeout_s <= OUTAGE_S:
            call.refusable_until = monotonic() + NEW_GRAB_S
            if self.idle_watch.is_stale():
                self._start_probes()

    def refuses(self, call: Call) -> bool:
        """Whether the call is a new grab in a known outage. A refused call stays refused."""
        if self._is_outage and _is_new_grab(call):
            call.refused, self._needed_at = True, monotonic()
        return call.refused

    def refusal(self) -> str:
        """Why new grabs are refused. If no node responds, the fault may be in the client's settings."""
        causes = [report.cause for report in self._reports.values()]
        if causes and all(causes):
            return "no node is reachable: " + "; ".join(causes)
        return "the cluster has an outage: no node is ready"

    def delays(self, call: Call) -> bool:
        """A new grab waits for the first probes. Sent to a silent node, it could no longer be refused."""
        if not self._first_probes or not _is_new_grab(call):
            return False
        # Unless a call has failed, the probes may take at most half of the grab's time.
        remaining_s = call.deadline - asyncio.get_running_loop().time()
        return self._failing_since is not None or remaining_s >= 2 * self._probe_timeout_s

    async def wait_for_probes(self, call: Call) -> None:
        """Refuses the call if they find an outage. Returns at its deadline at the latest."""
        if self._first_probes:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(call.deadline):
                    await self._first_probes.wait()
        call.refused |= self._is_outage

    async def close(self) -> None:
        """The connections must be closed, which ends the checks."""
        self.idle_watch.close()
        self._end_first_probes()
        for probe in self._probes.values():
            probe.cancel()
        tasks = [*self._probes.values(), *(check for _, check in self._checks.values())]
        await asyncio.gather(*(task for task in tasks if not task.done()), return_exceptions=True)

    def _shared_check(self, node: Node, timeout_s: float) -> asyncio.Task[_Report]:
        started_at, check = self._checks.get(node, (0.0, None))
        if not check or (check.done() and monotonic() - started_at >= self._hedge_delay_s):
            check = asyncio.create_task(self._readiness(node, timeout_s))
            self._checks[node] = monotonic(), check
        return check

    def _readmit(self, node: Node, check: asyncio.Task[_Report]) -> None:
        if not check.cancelled() and check.result().readiness == "ready":
            self._nodes.recovered(node)

    def _check_current_node(self) -> None:
        def on_checked(check: asyncio.Task[_Report]) -> None:
            if not check.cancelled() and check.result().readiness != "ready":
                self._start_probes()

        self._shared_check(self._nodes.pick(None), self._hedge_delay_s).add_done_callback(on_checked)

    def _start_probes(self) -> None:
        if self._is_probing or self._http.closed:
            return
        self._is_probing, self._needed_at = True, monotonic()
        # If probes still run, a node was ready a moment ago.
        if not self._probes:
            self._first_probes = asyncio.Event()
        for node in self._nodes.all:
            if node not in self._probes:
                self._probes[node] = asyncio.create_task(self._probe(node))

    async def _probe(self, node: Node) -> None:
        while self._is_probing:
            next_at = monotonic() + PROBE_INTERVAL_S
            self._record(node, await self._readiness(node, self._probe_timeout_s))
            await asyncio.sleep(next_at - monotonic())
        del self._probes[node]

    def _record(self, node: Node, report: _Report) -> None:
        readiness = report.readiness
        if readiness == "ready" and self._is_outage:
            self._nodes.responded(node, "")
        if readiness == "ready" or monotonic() - self._needed_at > PROBE_IDLE_S:
            self.reset()
        elif self._is_probing:
            self._reports[node] = report
            reports = [one.readiness for one in self._reports.values()]
            failing_s = 0 if self._failing_since is None else monotonic() - self._failing_since
            is_long = "outage" in reports or failing_s >= OUTAGE_S
            self._is_outage = is_long and len(reports) == len(self._nodes.all) and "recovering" not in reports
            if readiness == "recovering" or len(reports) == len(self._nodes.all):
                self._end_first_probes()

    def _end_first_probes(self) -> None:
        if self._first_probes:
            self._first_probes.set()
            self._first_probes = None

    async def _readiness(self, node: Node, timeout_s: float) -> _Report:
        try:
            async with asyncio.timeout(timeout_s):
                response = await self._http.fetch("GET", node.url + "/readyz", new_headers(self._http.token()))
        except HttpError as error:
            return _Report("unknown", f"{node.url}: {error}")
        except TimeoutError:
            return _Report("unknown", f"{node.url} did not respond")
        if response.status < 500:
            return _Report("ready")
        outage = response.json.get("outage") if isinstance(response.json, dict) else None
        return _Report("outage" if outage is True else "recovering" if outage is False else "unknown")
