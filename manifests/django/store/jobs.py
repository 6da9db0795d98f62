"""The queue, and what the worker does."""

from django.conf import settings
from django.core.files.base import ContentFile
from django.core.files.storage import default_storage
from redis import Redis
from rq import Queue

from store.models import Order

queue = Queue(connection=Redis.from_url(settings.REDIS_URL))


def write_receipt(number: int) -> None:
    order = Order.objects.get(pk=number)
    text = f"{settings.STORE_NAME} thanks you for order {number}: {order.item}\n"
    default_storage.save(order.receipt_name(), ContentFile(text))
