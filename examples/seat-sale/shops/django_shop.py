"""A shop as a web service with Django: `POST /buy/BUYER`.

Prints the port that it listens on. Its responses are the same as those of the asyncio shop.
"""

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit

import django
import ticketing
import waitress
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import models, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import path
from ticketing.fencing import StaleToken
from ticketing.fencing.django import guard

#: `--no-fence` disables fencing to demonstrate the consequences.
FENCED = "NO_FENCE" not in os.environ

url = urlsplit(os.environ["DATABASE_URL"])
database = {"NAME": url.path[1:], "HOST": url.hostname, "PORT": url.port, "USER": url.username}
if url.scheme == "sqlite":
    database |= {"ENGINE": "django.db.backends.sqlite3", "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 30}}
else:
    database |= {"ENGINE": "django.db.backends.postgresql"}
settings.configure(ALLOWED_HOSTS=["127.0.0.1"], DATABASES={"default": database}, ROOT_URLCONF=__name__)
django.setup()

broker = ticketing.TicketBroker(os.environ["TICKETING_SERVERS"].split(","))


class Seat(models.Model):
    buyer = models.TextField(null=True)

    class Meta:
        app_label = "sale"
        db_table = "seats"


def buy(request: HttpRequest, buyer: str) -> HttpResponse:
    """Finds a seat for a buyer. A database error becomes a 500, and the sale may have been committed."""
    while (seat := Seat.objects.filter(buyer=None).order_by("?").first()) is not None:
        response = None  # Without one, pick another seat.
        try:
            with broker.hold(f"seat:{seat.id}", wait=10, lease=3) as ticket:
                with fenced(ticket):
                    seat.refresh_from_db()
                if seat.buyer is None:
                    pay(buyer, seat.id)
                    with fenced(ticket):
                        seat.buyer = buyer
                        seat.save()
                    response = f"yours {seat.id}"
        except StaleToken:
            return HttpResponse(f"too-late {seat.id}")  # The lock has had a newer holder. Nothing was written.
        except ticketing.TicketNotHeld:
            pass  # A committed sale stands.
        except ticketing.TicketError as error:
            if not error.transient:
                raise
        if response:
            return HttpResponse(response)
    return HttpResponse("sold-out")


@contextmanager
def fenced(ticket: ticketing.Ticket) -> Iterator[None]:
    """A fenced transaction. Reads use it too, so that no stale write can land between the read and the write."""
    with transaction.atomic():
        if FENCED:
            guard(ticket)
        yield


def pay(buyer: str, seat: int) -> None:
    """Authorizes the payment at the bank, which is slow."""
    host, port = os.environ["BANK"].split(":")
    with socket.create_connection((host, int(port))) as bank:
        bank.sendall(f"{buyer} {seat}\n".encode())
        bank.recv(64)


urlpatterns = [path("buy/<buyer>", buy)]

if __name__ == "__main__":
    server = waitress.create_server(get_wsgi_application(), listen="127.0.0.1:0", threads=16)
    print(server.effective_port, flush=True)
    server.run()
