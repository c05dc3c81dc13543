"""Runs months of a shop's life in minutes. Both retention periods are one minute, and a "week" is about as long.

`./dev nightly time-lapse` runs it on the operator's machine of tests/machines, whose cluster `qiang init` has made. No
clock is changed. After each stage, the manual's everyday commands must work, the books must agree, and memory and disk
must be within the rules of docs/operations/capacity.md.
"""

import asyncio
import contextlib
import json
import os
import re
import sqlite3
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

from qiang import AsyncClient, Granted, OrderUpdated

from buyers import ShopBuyer
from network import Network
from shop.catalogue import CURRENCY, PRODUCTS
from stage import SALE, WITHIN_S, Stage, eventually

ROOT = Path(__file__).resolve().parents[2]
RETENTION_S = 60
# Flows go after two snapshots, which retention builds at most once per period. The rest is for a busy machine.
PURGED_WITHIN_S = 6 * RETENTION_S
# The orders of each week beside the shop's. Every fourth one is cancelled.
RUSH = 1_000
# Each of the two Raft groups keeps two snapshots, and may be writing a third.
SNAPSHOTS_MAX = 6
# The archive covers two base intervals. backup.md says to plan for two more, and one backup begins the first.
BASE_BACKUPS_MAX = 5
# A busy machine may need this long for a week. Staff end each sale as soon as its buyers are done.
SALE_LENGTH_MAX = timedelta(minutes=3)
SHOP_PORT = 8080
PLAN_HEADINGS = "promotion_id,SKU,Quantity,Original price,Sale price,Currency,Limit per person,Start,End"

# Each of these must exit with 0 at any age.
EVERYDAY = """
    qiang status
    qiang raft wait
    qiang promo list
    qiang promo list -o csv
    qiang promo get evergreen
    qiang promo import plan.csv --plan weekly --time-zone UTC --dry-run
    qiang order list --promotion evergreen
    qiang order get o-0
    qiang timeline evergreen
    qiang changes -o json
    qiang audit
    qiang config history
    qiang flows verify
    rm -f flows.ndjson && qiang flows export --out flows.ndjson
    rm -f backup.qiang && page 'backup#Single backup'
    page 'backup#Verify an archive'
    ssh root@$archiver 'qiang restore /var/lib/qiang-archive --data-dir drill --copy && rm -r drill'
"""


async def shell(commands: str) -> str:
    """Runs commands in the operator's shell, with the functions of runbooks.sh."""
    script = f"source {ROOT}/tests/machines/runbooks.sh; source cluster/admin.env; {commands}"
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec("bash", "-ec", script, stdout=pipe, stderr=pipe)
    output, errors = (text.decode() for text in await process.communicate())
    assert process.returncode == 0, f"exit code {process.returncode} of {commands}:\n{output[-2000:]}{errors}"
    return output


async def when_available(command: str) -> None:
    """A busy machine can cause an election at any time. Every other failure counts at once."""
    try:
        await shell(command)
    except AssertionError as error:
        if not re.search(r"(?m)^error: .*(is not ready|unavailable)", str(error)):
            raise
        print(f"repeating after an outage: {error}", flush=True)
        await shell(f"qiang raft wait && {command}")


async def sql(statement: str) -> Counter[str]:
    rows = (await shell(f'mariadb qiang -Ne "{statement}"')).splitlines()
    return Counter({name: int(number) for name, number in map(str.split, rows)})


def rule(name: str) -> list[int]:
    """The numbers in this row of the manual's capacity tables."""
    rows = (ROOT / "docs/operations/capacity.md").read_text().splitlines()
    (text,) = [row for row in rows if row.startswith(f"| {name} |")]
    return [int(number.replace(",", "")) for number in re.findall(r"\d[\d,]*", text)]


class TimeLapse:
    def __init__(self, stage: Stage, qiang: AsyncClient, machines: list[str]) -> None:
        self.stage, self.qiang, self.machines = stage, qiang, machines
        self.plan = [PLAN_HEADINGS]
        self.weeks = 0
        # What buyers have paid and kept, by promotion. It is counted here, independently of every other book.
        self.paid = Counter[str]()
        # The promotions that retention must not purge, and those that it must.
        self.kept, self.deleted = ["evergreen"], list[str]()

    async def plan_week(self) -> list[str]:
        """Adds rows to the same sheet, and imports all of it again."""
        self.weeks += 1
        start = datetime.now(UTC)
        times = ",".join(f"{at:%Y-%m-%d %H:%M:%S}" for at in (start, start + SALE_LENGTH_MAX))
        usual, sales = PRODUCTS["mug"].usual_cents / 100, [f"{sku}-{self.weeks}" for sku in ("mug", "rush")]
        for sale, sku in zip(sales, ("mug", "rush"), strict=True):
            self.plan.append(f"{sale},{sku},{RUSH},{usual:.2f},{SALE / 100:.2f},{CURRENCY},2,{times}")
        await asyncio.to_thread(Path("plan.csv").write_text, "\n".join(self.plan) + "\n")
        before = await self.promotions()
        await shell("qiang promo import plan.csv --plan weekly --time-zone UTC --yes")
        assert await self.promotions() - before == set(sales), "the import has brought back an old sale"
        return sales

    async def promotions(self) -> set[str]:
        return {promotion.promotion_id async for promotion in self.qiang.list_promotions()}

    async def rush(self, sale: str) -> None:
        async def buy(number: int) -> None:
            name = f"{sale}-{number}"
            grab = await self.qiang.grab(order_id=name, pin=name, ip="203.0.113.9", channel="web", items={sale: 1})
            assert isinstance(grab, Granted), grab
            closed = await (self.qiang.confirm(name) if number % 4 else self.qiang.cancel(name, reason="user"))
            assert isinstance(closed, OrderUpdated), closed
            self.paid[sale] += bool(number % 4)

        await asyncio.gather(*map(buy, range(RUSH)))

    async def week(self, meanwhile: str = ":") -> None:
        mugs, rush = await self.plan_week()
        await self.stage.shows("mug", SALE)
        await self.stage.pays(await self.stage.reserves(mug=2, cable=1), 3 * SALE, mug=2, cable=1)
        refunded = await self.stage.reserves(mug=1)
        await self.stage.pays(refunded, SALE, mug=1)
        await refunded.get_refund("mug")
        await self.stage.gets(refunded, 0)
        await (await self.stage.reserves(mug=1)).cancel()
        self.paid.update({mugs: 2, "evergreen": 1})
        await asyncio.gather(self.rush(rush), shell(meanwhile))
        await eventually(lambda: self.stage.compare_books([mugs]))
        assert (await self.qiang.get_promotion(rush)).confirmed == self.paid[rush]

        # An order is kept for at least a day, unless its promotion is deleted. So the mugs stay, although they end.
        await shell(f"qiang promo delete {rush} --yes && qiang promo update {mugs} --ends-at +5s --yes")
        self.deleted.append(rush)
        self.kept.append(mugs)
        await self.stage.shows("mug", PRODUCTS["mug"].usual_cents)

    async def quiet_period(self) -> None:
        """Nobody buys, until retention has purged the rush's orders and deleted all flows of the sales."""

        async def is_purged() -> None:
            assert not (left := await self.promotions() & set(self.deleted)), left
            assert '"order.granted"' not in await shell("qiang changes -o json")

        await eventually(is_purged, PURGED_WITHIN_S)
        for machine in self.machines:
            metrics = await self.metrics(machine)
            assert metrics["qiang_shard_orders"] <= 3 * self.weeks + 1, f"{machine} keeps purged orders: {metrics}"

    async def holiday(self) -> None:
        """Every machine is off for longer than the retention periods."""
        await shell("for m in $machines; do ssh root@$m systemctl kill --signal KILL qiang; done")
        await shell("ssh root@10.0.0.1 qiang flows rebuild --data-dir /var/lib/qiang")
        await asyncio.sleep(RETENTION_S + 5)
        await shell("units start $machines; qiang raft wait; qiang raft move-leaders --dc a")

    async def restore(self) -> None:
        await self.stage.kill_shop()
        await shell("restore_everything")
        # The change feed has a new history, so the shop's reader starts again.
        with contextlib.closing(sqlite3.connect("shop.db")) as database, database:
            database.execute("DELETE FROM feed")
        await self.stage.start_shop()

    async def metrics(self, machine: str) -> Counter[str]:
        token = '-H "Authorization: Bearer $(<cluster/prometheus/qiang.token)"'
        page = await shell(f"curl -fsS --cacert cluster/authority.pem {token} https://{machine}:7400/metrics")
        sums = Counter[str]()
        for name, value in re.findall(r"^(\w+)(?:\{.*\})? ([\d.]+)$", page, re.MULTILINE):
            if name in ("qiang_shard_orders", "qiang_promotions_kept", "qiang_memory_needed_bytes"):
                sums[name] += int(float(value))
        assert len(sums) == 3, page
        return sums

    async def check_books(self) -> None:
        await self.stage.compare_books(self.kept)
        for sale in self.kept:
            assert (await self.qiang.get_promotion(sale)).confirmed == self.paid[sale], sale
        # The tables keep what the cluster has purged.
        paid = self.paid + Counter(phone=1)
        assert +await sql("SELECT promotion_id, confirmed FROM promotions") == paid
        lines = "order_lines l JOIN orders o ON o.order_id = l.order_id WHERE o.state = 'confirmed'"
        assert +await sql(f"SELECT l.promotion_id, sum(l.quantity) FROM {lines} GROUP BY 1") == paid

    async def check_capacity(self) -> str:
        base_mb, per_promotion, per_sku, _example = rule("Memory")
        headroom_gb, _example = rule("Disk")
        per_order, disk_per_order, per_flows = rule("An order of one line")
        memories, disks = [], []
        for machine in self.machines:
            metrics = await self.metrics(machine)
            orders, promotions = metrics["qiang_shard_orders"], metrics["qiang_promotions_kept"]
            memories.append(metrics["qiang_memory_needed_bytes"])
            assert memories[-1] <= base_mb * 10**6 + per_order * orders + (per_promotion + per_sku) * promotions
            disks.append(int((await shell(f"ssh root@{machine} du -s --block-size=1 /var/lib/qiang")).split()[0]))
            assert disks[-1] <= headroom_gb * 10**9 + disk_per_order * orders + per_flows * RUSH * self.weeks
        # The rules' headroom would hide a leak of this size, so the files are counted too.
        for machine in self.machines:
            snapshots = (await shell(f"ssh root@{machine} find /var/lib/qiang/snapshots -type f")).split()
            assert len(snapshots) <= SNAPSHOTS_MAX, snapshots
        archive = json.loads(await shell("ssh root@$archiver qiang archive verify /var/lib/qiang-archive -o json"))
        assert sum(series["bases"] for series in archive["series"]) <= BASE_BACKUPS_MAX, archive
        return f"at most {max(memories) >> 20} MiB of memory and {max(disks) >> 20} MiB of disk"

    async def check(self) -> str:
        await eventually(self.check_books)
        await shell("eventually is_healthy")
        for command in EVERYDAY.strip().splitlines():
            await when_available(command)
        await self.stage.shows("cable", SALE)
        return await self.check_capacity()


async def main() -> None:
    started = time.monotonic()
    roles = "--role checkout --role support --role merchandiser --role events"
    token = await shell(f"qiang token new example {roles} --append-to cluster/tokens && cluster/install.sh >&2")
    os.environ["QIANG_TOKEN"] = token.strip()
    await shell(f"qiang config set order_retention_ms={RETENTION_S}000 flow_retention_ms={RETENTION_S}000 --yes")
    price = f"--original-price {PRODUCTS['cable'].usual_cents / 100:.2f} --price {SALE / 100:.2f} --currency {CURRENCY}"
    await shell(f"qiang promo create evergreen --quantity 100 --sku cable {price} --yes")
    urls = os.environ["QIANG_SERVER"].split(",")
    async with contextlib.AsyncExitStack() as stack:
        qiang = await stack.enter_async_context(AsyncClient(urls, token=token.strip(), timeout=WITHIN_S))
        command = [f"{ROOT}/examples/shop/run", *[f"--qiang={url}" for url in urls]]
        stage = Stage(command, ShopBuyer, SHOP_PORT, ".", qiang, Network())
        stack.push_async_callback(stage.close)
        await stage.start_shop()
        shop = TimeLapse(stage, qiang, (await shell("echo $machines")).split())
        restart = "page 'restart#Restart a cluster without downtime'"
        stages: list[tuple[str, Callable[[], Awaitable[None]]]] = [
            ("a week", shop.week),
            ("a week with a rolling restart", lambda: shop.week(restart)),
            ("a quiet period", shop.quiet_period),
            ("a week", shop.week),
            ("a holiday without power", shop.holiday),
            ("a week with a new disk", lambda: shop.week("page 'membership#Empty a node'")),
            ("a restore", shop.restore),
            ("a week", shop.week),
            ("a quiet period", shop.quiet_period),
        ]
        for name, run in stages:
            await run()
            print(f"{time.monotonic() - started:4.0f} s, after {name}: {await shop.check()}", flush=True)
        await eventually(stage.compare_everything)
    print(f"the books agree after {(time.monotonic() - started) // RETENTION_S:.0f} retention periods")


if __name__ == "__main__":
    asyncio.run(main())
