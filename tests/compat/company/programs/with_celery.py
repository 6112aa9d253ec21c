"""The service `worker`, whose task calls any service."""

from celery import Celery

import ssgovern

app = Celery("shop", broker="redis://127.0.0.1", backend="redis://127.0.0.1")
ssgovern.celery.govern(app, service="worker", version="v1")
http = ssgovern.requests.session()


def fetch(service: str, page: str) -> tuple[str, int]:
    response = http.get(f"http://{service}/{page}", timeout=60)
    return response.text, response.status_code


call = app.task(fetch)
