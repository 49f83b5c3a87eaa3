"""A shop in Django, with the outbox and default settings. As a program it is a web process, and as a module it has the worker's jobs.

`app_orders.py FIRST STEP END` takes the orders with those numbers, PAUSE seconds apart. app_orders.mjs is its twin.
"""
# mypy: disable-error-code="import-not-found"

import os
import signal
import sys
import time

import django
from django.conf import settings
from django.db import Error, connection, transaction
from jobs import note
from plimsoll_client import Client, current_message
from plimsoll_client.django import outbox

database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(DATABASES={"default": database})
django.setup()
client = Client()
payments, mails, parcels = (client.job_queue(f"python-{name}") for name in ("payments", "mails", "parcels"))


def run(step: str, number: int) -> None:
    note(f"{step}:{current_message().id}", number)


@payments.job
def charge(number: int) -> None:
    run("charge", number)


@mails.job
def receipt(number: int) -> None:
    run("receipt", number)


@parcels.job
def parcel(number: int, step: str) -> None:
    run(step, number)


def order(number: int) -> None:
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", [number])
        if cursor.rowcount:
            outbox(charge).enqueue(number)
            outbox(receipt).enqueue(number)
            if number % 25 < 2:
                outbox(parcel).enqueue_all([parcel.call(number, "pick"), parcel.call(number, "pack")], then=parcel.call(number, "ship"))
        transaction.set_rollback(number // 4 % 10 == 0)


if __name__ == "__main__":
    first, step, end = map(int, sys.argv[1:])
    for number in range(first, end, step):
        time.sleep(float(os.environ["PAUSE"]))
        while True:
            try:
                order(number)
                break
            except Error:
                connection.close()
                time.sleep(0.1)
        note("answered", number)
    signal.pause()
