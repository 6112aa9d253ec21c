"""A Django project in one file, whose view also uses the ORM, a blocking client and configuration.

It is its own `manage.py`. `INTERFACE` chooses between ASGI and WSGI.
"""

import functools
import os
import sys

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, HttpResponse
from django.urls import path
from site_common import PLACE, answer

import ssgovern

settings.configure(
    ROOT_URLCONF=__name__,
    WSGI_APPLICATION=f"{__name__}.app",
    ALLOWED_HOSTS=os.environ.get("HOSTS", f"{PLACE['service']} 127.0.0.1").split(),
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
    SECRET_KEY="for tests",
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)


@functools.cache
def greeting() -> object:
    registry = ssgovern.blocking.connect(timeout=60.0)
    registry.open()
    return registry.config("site.yaml")


def view(_request: HttpRequest) -> HttpResponse:
    connection.cursor().execute("select 1")
    assert greeting().value["greeting"] == "hello"
    return HttpResponse(answer())


urlpatterns = [path("", view)]
if os.environ.get("INTERFACE") == "asgi":
    app = ssgovern.asgi.govern(get_asgi_application(), **PLACE)
else:
    app = ssgovern.wsgi.govern(get_wsgi_application(), **PLACE)

if __name__ == "__main__":
    execute_from_command_line(sys.argv)
