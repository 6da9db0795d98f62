"""The pages. The store has no accounts, so everyone sees every order."""

from django.conf import settings
from django.core.files.storage import default_storage
from django.forms import modelform_factory
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import get_object_or_404, redirect, render

from store.jobs import queue, write_receipt
from store.models import Order

OrderForm = modelform_factory(Order, fields=["item"])


def index(request: HttpRequest) -> HttpResponse:
    return render(request, "index.html", {"name": settings.STORE_NAME, "count": Order.objects.count()})


def orders(request: HttpRequest) -> HttpResponse:
    if request.method != "POST":
        return JsonResponse({"items": list(Order.objects.values_list("item", flat=True))})
    form = OrderForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    order = form.save()
    queue.enqueue(write_receipt, order.pk)
    return redirect("receipt", order.pk)


def receipt(request: HttpRequest, number: int) -> HttpResponse:
    name = get_object_or_404(Order, pk=number).receipt_name()
    if not default_storage.exists(name):
        waiting = "Your receipt is being written.\n"
        return HttpResponse(waiting, content_type="text/plain", status=202, headers={"Refresh": "1"})
    with default_storage.open(name) as file:
        return HttpResponse(file.read(), content_type="text/plain; charset=utf-8")
