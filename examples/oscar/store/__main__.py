"""Creates the shop's database, and runs its web server and the glue's jobs."""

import argparse
import asyncio
import logging
import shutil
import threading
import time
import warnings
from collections.abc import Callable
from decimal import Decimal

import waitress
from django.apps import apps
from django.conf import settings
from django.contrib.staticfiles import finders
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from qiang import AsyncClient, QiangError

from shop import launch
from shop.catalogue import PRODUCTS

from .settings import configure

JOB_INTERVAL_S = 0.25
# While qiang is down, a checkout keeps its thread until its timeout. The other threads serve the ordinary pages.
WEB_THREADS = 32
STAFF_EMAIL, STAFF_PASSWORD = "staff@example.com", "example"


def create_database(stock: int) -> None:
    # Creating the tables directly is much quicker than running Oscar's migrations.
    settings.MIGRATION_MODULES = {app.label: None for app in apps.get_app_configs()}
    call_command("migrate", run_syncdb=True, skip_checks=True, verbosity=0)
    # Otherwise the first page puts this image there, and a concurrent page fails.
    settings.MEDIA_ROOT.mkdir(exist_ok=True)
    shutil.copy(finders.find(f"oscar/img/{settings.OSCAR_MISSING_IMAGE_URL}"), settings.MEDIA_ROOT)
    partner, is_new = apps.get_model("partner.Partner").objects.get_or_create(name="Warehouse")
    if is_new:
        apps.get_model("auth.User").objects.create_superuser("staff", STAFF_EMAIL, STAFF_PASSWORD)
        for sku, product in PRODUCTS.items():
            name = settings.SALE_ONLY_CLASS if product.is_sale_only else "Goods"
            goods, _ = apps.get_model("catalogue.ProductClass").objects.get_or_create(
                name=name, requires_shipping=False
            )
            records = goods.products.create(upc=sku, slug=sku, title=product.title).stockrecords
            records.create(
                partner=partner, partner_sku=sku, price=Decimal(product.usual_cents) / 100, num_in_stock=stock
            )


def repeat(job: Callable[[], None]) -> None:
    while True:
        try:
            job()
        except QiangError as error:
            logging.warning("a job has failed, and will run again: %s", error)
        time.sleep(JOB_INTERVAL_S)


async def serve(_: AsyncClient, arguments: argparse.Namespace) -> None:
    warnings.filterwarnings("ignore", module=".*(whoosh|haystack)")
    configure(arguments.qiang, arguments.database, arguments.proxies)
    application = get_wsgi_application()
    await asyncio.to_thread(create_database, arguments.stock)
    # Models can be imported only after Django is set up.
    from . import glue, stock

    await asyncio.to_thread(glue.sales.wait_until_fresh, launch.FIRST_PRICES_S)
    # By default, waitress would remove X-Forwarded-For, from which the glue takes the buyer's address.
    server = waitress.create_server(
        application, host="127.0.0.1", port=arguments.port, threads=WEB_THREADS, clear_untrusted_proxy_headers=False
    )
    jobs = (server.run, glue.run_jobs, stock.give_back_expired)
    threads = [threading.Thread(target=repeat, args=[job], daemon=True) for job in jobs]
    for thread in threads:
        thread.start()
    print(f"Sign in to /dashboard/ as {STAFF_EMAIL}, with the password {STAFF_PASSWORD}")
    launch.announce(server.effective_port, arguments)
    while True:
        await asyncio.sleep(JOB_INTERVAL_S)
        if not all(thread.is_alive() for thread in threads):
            raise launch.StartError("the web server or a job has failed")


if __name__ == "__main__":
    launch.main("examples/oscar/run", serve)
