"""The shop's background work: its job queue, and what it does with or without qiang.

Invariant: a job stays in the queue until it has succeeded. Refunds never wait for a job.
"""

import asyncio
import logging

from qiang import ApiError, QiangError

from .checkout import Checkout
from .database import Database
from .feed import Feed
from .provider import Provider

# How often the shop looks for work, and how long a job waits after an error.
POLL_INTERVAL_S = 0.1
RETRY_INTERVAL_S = 1.0

log = logging.getLogger("shop")


async def run_jobs(checkout: Checkout, feed: Feed, db: Database) -> None:
    """Each order has its own task, so one that fails delays no other. The client batches their requests."""
    running: set[str] = set()

    async def run(order_id: str, job: int) -> None:
        try:
            async with checkout.lock(order_id):
                if not db.is_settled(order_id):
                    await checkout.settle(order_id)
                await feed.compare(order_id)
                await checkout.resell(order_id)
            db.finish_job(job)
        except QiangError as error:
            if isinstance(error, ApiError):
                db.alert(order_id, f"qiang rejects the order's job with {error.code}")
            else:
                log.warning("the job of order %s has failed, and will run again: %s", order_id, error)
            await asyncio.sleep(RETRY_INTERVAL_S)
        running.remove(order_id)

    async with asyncio.TaskGroup() as tasks:
        while True:
            for order_id, job in db.jobs().items():
                if order_id not in running:
                    running.add(order_id)
                    tasks.create_task(run(order_id, job))
            await asyncio.sleep(POLL_INTERVAL_S)


async def pay_refunds_and_expire_orders(db: Database, provider: Provider) -> None:
    while True:
        for number, charge, cents in db.due_refunds():
            # Without a charge, the refund only lowers what the courier collects.
            if charge:
                provider.refund(charge, cents, idempotency_key=f"{charge}/{number}")
            db.record_refund(number)
        db.expire_unpaid_orders()
        await asyncio.sleep(POLL_INTERVAL_S)
