"""Runs the conformance suite, and reports in the format of Rust's test runner. `clients/check test` calls it."""

import argparse
import asyncio
import contextlib
import os
import socket
import sys
import tempfile
import time
import traceback
from collections.abc import Awaitable, Callable
from pathlib import Path

import cases_api
import cases_checkout
import cases_fair
import cases_mock
import cases_outage
import cases_production
import cases_runtime
import cases_skus
import cases_storefront
import cases_view
import failover
from adapters import Adapter
from cluster import demo, secure_node
from fixture import Fixture

CASE_TIMEOUT_S = 60
# Most cases wait for timers, so several run at a time in each adapter.
CONCURRENT_CASES = 4

Case = Callable[[Fixture], Awaitable[None]]
CASES: dict[str, Case] = {
    f"{group}::{name.removeprefix('test_')}": case
    for group, module in (
        # These wait longest, so they start first.
        ("outage", cases_outage),
        ("view", cases_view),
        ("api", cases_api),
        ("checkout", cases_checkout),
        ("fair", cases_fair),
        ("mock", cases_mock),
        ("production", cases_production),
        ("runtime", cases_runtime),
        ("skus", cases_skus),
        ("storefront", cases_storefront),
    )
    for name, case in vars(module).items()
    if name.startswith("test_")
}


# The cases that apply only to some adapters.
ONLY_FOR: dict[Case, str] = {
    # Only this client passes its results through an executor.
    cases_mock.test_a_grant_is_cancelled_if_its_future_was_cancelled_just_before: "java_async",
    cases_runtime.test_a_client_starts_a_few_threads_and_leaves_none: "java_async",
    cases_runtime.test_a_call_from_another_event_loop_fails_before_it_sends_anything: "python_async",
    cases_runtime.test_the_blocking_client_runs_no_event_loop_on_a_gevent_worker: "python_blocking",
    cases_runtime.test_a_supplied_fetch_sends_the_requests: "typescript",
    cases_runtime.test_probes_do_not_keep_a_process_alive: "typescript",
    cases_runtime.test_a_view_does_not_keep_a_process_alive: "typescript",
    cases_runtime.test_a_forked_worker_inherits_the_view_and_polls_by_itself: "python_blocking",
    # The runtimes of the others do this themselves, and cannot be given a hosts file.
    cases_runtime.test_every_address_of_a_name_is_tried: "java_async",
    # Go's compiler accepts only a string.
    cases_view.test_a_view_logs_the_first_sku_that_is_not_a_string: (
        "java_blocking java_async python_blocking python_async typescript"
    ),
    # Only these clients let a program pass the lines of a cart to a change.
    cases_skus.test_a_change_of_an_order_sends_no_skus_and_takes_none_unchecked: "go typescript",
    # The results of the others are immutable.
    cases_storefront.test_each_caller_of_a_shared_read_gets_its_own_copy: "go typescript",
}
# A thread that is blocked in Python cannot be interrupted by another thread.
ABORTING = (
    cases_mock.test_an_aborted_grab_is_cancelled,
    cases_mock.test_by_default_an_aborted_grab_is_not_cancelled,
    cases_storefront.test_a_shared_read_outlives_the_call_that_started_it,
)


def applies(case: Case, adapter: str) -> bool:
    return adapter in ONLY_FOR.get(case, adapter).split() and not (case in ABORTING and adapter == "python_blocking")


class Report:
    def __init__(self) -> None:
        self.start = time.monotonic()
        self.passed = self.skipped = 0
        self.failures: dict[str, BaseException] = {}

    def add(self, name: str, error: BaseException | None) -> None:
        print(f"test clients::{name} ... {'FAILED' if error else 'ok'}", flush=True)
        if error:
            self.failures[f"clients::{name}"] = error
        else:
            self.passed += 1

    def skip(self, name: str, reason: str) -> None:
        print(f"test clients::{name} ... ignored, {reason}")
        self.skipped += 1

    def finish(self) -> int:
        # An error of the suite comes first, because it may have caused the others.
        for name, error in sorted(self.failures.items(), key=lambda failure: failure[0] != "clients::suite"):
            print(f"\n---- {name} ----\n{error!r:.300}\n{''.join(traceback.format_exception(error))[-6000:]}")
        if self.failures:
            print("failures:", *(f"    {name}" for name in self.failures), sep="\n")
        counts = f"{self.passed} passed; {len(self.failures)} failed; {self.skipped} ignored;"
        verdict = "FAILED" if self.failures else "ok"
        print(f"\ntest result: {verdict}. {counts} finished in {time.monotonic() - self.start:.2f}s\n")
        return 1 if self.failures else 0


async def run_case(name: str, case: Case, fixture: Fixture, slots: asyncio.Semaphore, report: Report) -> None:
    try:
        async with slots, asyncio.timeout(CASE_TIMEOUT_S):
            await case(fixture)
        report.add(name, None)
    except Exception as error:
        report.add(name, error)
    for mock in fixture.mocks:
        mock.stop()


def dead_proxy(stack: contextlib.AsyncExitStack) -> dict[str, str]:
    """Sets a proxy that refuses connections. Clients must ignore it, because it is not a configured node."""
    bound = stack.enter_context(socket.socket())
    bound.bind(("127.0.0.1", 0))
    port = bound.getsockname()[1]
    return {
        "http_proxy": f"http://127.0.0.1:{port}",
        "no_proxy": "",
        "NO_PROXY": "",
        "JDK_JAVA_OPTIONS": f"-Dhttp.proxyHost=127.0.0.1 -Dhttp.proxyPort={port} -Dhttp.nonProxyHosts=",
    }


async def run_all(qiang: str, commands: dict[str, str], wanted: str, report: Report) -> None:
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="qiang-clients-")))
        cluster = await stack.enter_async_context(demo(qiang, folder, 4))
        secure = await stack.enter_async_context(secure_node(qiang, folder))
        env = os.environ | dead_proxy(stack)
        adapters, cases, fixtures = [], [], []
        log = stack.enter_context((folder / "adapters.log").open("w+"))
        for adapter_name, command in commands.items():
            adapters.append(adapter := await Adapter.start(adapter_name, command, env, log))
            stack.push_async_callback(adapter.stop)
            slots = asyncio.Semaphore(CONCURRENT_CASES)
            for case_name, case in CASES.items():
                name = f"{adapter_name}::{case_name}"
                if wanted in name and applies(case, adapter_name):
                    # The list keeps each fixture's ports bound until the end.
                    fixtures.append(Fixture(adapter, cluster, secure, folder))
                    cases.append(run_case(name, case, fixtures[-1], slots, report))
        await asyncio.gather(*cases)
        if selected := [adapter for adapter in adapters if wanted in f"{adapter.name}::failover::"]:
            results, notes = await failover.run(cluster, selected)
            print(*notes, sep="\n")
            for name, error in results.items():
                report.add(name, error)
        if report.failures:
            log.seek(0)
            print(f"\nstderr of the adapters:\n{log.read()[-3000:]}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--qiang", required=True, help="the server binary")
    parser.add_argument("--filter", default="", help="run only the tests whose name contains this")
    for option, value, text in (
        ("--adapter", "COMMAND", "a client to test"),
        ("--skipped", "REASON", "a client to report as skipped"),
        ("--failed", "REASON", "a client to report as failed"),
    ):
        parser.add_argument(option, nargs=2, action="append", default=[], metavar=("NAME", value), help=text)
    arguments = parser.parse_args()
    report = Report()
    for name, reason in arguments.skipped:
        report.skip(name, reason)
    for name, reason in arguments.failed:
        report.add(name, RuntimeError(reason))
    try:
        if arguments.adapter:
            asyncio.run(run_all(arguments.qiang, dict(arguments.adapter), arguments.filter, report))
    except Exception as error:
        report.add("suite", error)
    return report.finish()


sys.exit(main())
