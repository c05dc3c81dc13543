"""Oscar's pages, with the preview that reserves."""

from django.apps import apps
from django.conf import settings
from django.contrib.staticfiles.views import serve
from django.urls import include, path
from django.views import static

from .glue import PreviewView

urlpatterns = [
    path("checkout/preview/", PreviewView.as_view(preview=True)),
    path("static/<path:path>", serve, {"insecure": True}),
    path("media/<path:path>", static.serve, {"document_root": settings.MEDIA_ROOT}),
    path("i18n/", include("django.conf.urls.i18n")),
    path("", include(apps.get_app_config("oscar").urls[0])),
]
