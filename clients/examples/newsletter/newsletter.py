"""A newsletter in Django. Run `gunicorn newsletter:application` and `plimsoll-worker newsletter`, with PGHOST, PGUSER and PGDATABASE."""
# mypy: disable-error-code="import-not-found"

import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from plimsoll_client import Client, current_message
from plimsoll_client.opentelemetry import instrument

database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "CONN_MAX_AGE": 600}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"], DATABASES={"default": database})
trace.set_tracer_provider(TracerProvider())  # add your exporter here

client = Client()
instrument(client)
jobs = client.job_queue("newsletter")


def trace_id() -> str:
    return f"{trace.get_current_span().get_span_context().trace_id:032x}"


@jobs.job
def mail(subscriber: int) -> None:
    with connection.cursor() as cursor:
        cursor.execute("insert into mails values (%s, %s, %s)", [subscriber, current_message().id, trace_id()])


@jobs.job
def report() -> None:
    with connection.cursor() as cursor:
        cursor.execute("insert into reports select count(distinct subscriber), %s from mails", [trace_id()])


@jobs.job
def mail_all() -> None:
    with connection.cursor() as cursor:
        # A retry may find other subscribers. With atomic, still nobody gets two mails from it.
        cursor.execute("select id from subscribers order by id")
        mail.enqueue_all(({"subscriber": id} for (id,) in cursor), then=report.call(), atomic=True)


def send(_request: HttpRequest) -> JsonResponse:
    with trace.get_tracer(__name__).start_as_current_span("POST /send"):
        return JsonResponse({"job": mail_all.enqueue().id, "trace": trace_id()})


urlpatterns = [path("send", require_POST(send))]
application = get_wsgi_application()
