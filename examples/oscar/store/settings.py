"""The settings of a small Oscar project. They are for a demo on 127.0.0.1, and not for production."""

import os
from pathlib import Path

import oscar
from django.conf import settings
from oscar import defaults

from shop.catalogue import CURRENCY
from shop.launch import tls_settings

APPS = [app.replace("oscar.apps.partner.", "store.partner.") for app in oscar.INSTALLED_APPS]
OSCAR = {name: value for name, value in vars(defaults).items() if name.isupper()} | {
    "OSCAR_SHOP_NAME": "Oscar with qiang",
    "OSCAR_DEFAULT_CURRENCY": CURRENCY,
    "OSCAR_ALLOW_ANON_CHECKOUT": True,
    # Ship only orders that are "Paid", and only the allocated units of their lines.
    "OSCAR_ORDER_STATUS_PIPELINE": {"Unsettled": ("Cancelled",), "Paid": ("Cancelled",), "Cancelled": ()},
    "OSCAR_ORDER_STATUS_CASCADE": {"Cancelled": "Cancelled"},
    "OSCAR_INITIAL_LINE_STATUS": "Paid",
    "OSCAR_LINE_STATUS_PIPELINE": {"Paid": ("Cancelled",), "Cancelled": ()},
}
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "store.glue.Baskets",
]
CONTEXT = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
    "oscar.apps.search.context_processors.search_form",
    "oscar.apps.checkout.context_processors.checkout",
    "oscar.core.context_processors.metadata",
]
TEMPLATES = {
    "BACKEND": "django.template.backends.django.DjangoTemplates",
    "APP_DIRS": True,
    "OPTIONS": {"context_processors": CONTEXT},
}
SEARCH_ENGINE = "haystack.backends.whoosh_backend.WhooshEngine"
SQLITE = {"transaction_mode": "IMMEDIATE", "timeout": 60, "init_command": "PRAGMA journal_mode = WAL"}


def configure(nodes: list[str], database: str, proxies: int) -> None:
    settings.configure(
        **OSCAR,
        QIANG_NODES=nodes,
        QIANG_TOKEN=os.environ.get("QIANG_TOKEN"),
        QIANG_TLS=tls_settings(),
        # The number of proxies in front of the shop that append to X-Forwarded-For.
        PROXIES=proxies,
        # The product class of the goods that are sold only through a sale.
        SALE_ONLY_CLASS="Limited release",
        PAYMENTS_FILE=f"{database}.payments",
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": database, "OPTIONS": SQLITE}},
        INSTALLED_APPS=["store", *APPS, "sorl.thumbnail"],
        MIDDLEWARE=MIDDLEWARE,
        TEMPLATES=[TEMPLATES],
        ROOT_URLCONF="store.urls",
        ALLOWED_HOSTS=["127.0.0.1", "localhost"],
        SECRET_KEY="only for this example",
        AUTHENTICATION_BACKENDS=["oscar.apps.customer.auth_backends.EmailBackend"],
        EMAIL_BACKEND="django.core.mail.backends.dummy.EmailBackend",
        HAYSTACK_CONNECTIONS={"default": {"ENGINE": SEARCH_ENGINE, "PATH": f"{database}.index"}},
        LANGUAGES=[("en-us", "English")],
        SITE_ID=1,
        STATIC_URL="/static/",
        MEDIA_URL="/media/",
        MEDIA_ROOT=Path(f"{database}.media"),
    )
