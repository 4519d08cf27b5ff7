import os
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.db import models, transaction
from fencepost import Lease, fenced


class Router:
    def db_for_read(self, model, **hints):
        return "replica"

    def db_for_write(self, model, **hints):
        return "default"


def database(variable):
    url = urlsplit(os.environ[variable])
    return {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": url.hostname,
        "PORT": url.port,
        "USER": url.username,
        "NAME": url.path[1:],
    }


settings.configure(
    DATABASES={"default": database("DATABASE_URL"), "replica": database("REPLICA_URL")},
    DATABASE_ROUTERS=[Router()],
)
django.setup()


class Order(models.Model):
    state = models.TextField()

    class Meta:
        app_label = "shop"
        db_table = "orders"


with Lease("payroll") as lease, fenced(lease, "default", "orders"), transaction.atomic():
    assert Order.objects.get(id=7).state == "lagging"
    assert Order.objects.select_for_update().get(id=7).state == "new"
    order = Order.objects.using("default").get(id=7)
    assert order.state == "new"
    order.refresh_from_db()
    assert order.state == "lagging"
    order.state = "paid"
    order.save()
