"""The paths of the pages."""

from django.urls import path

from store import views

urlpatterns = [
    path("", views.index),
    path("orders", views.orders),
    path("receipts/<int:number>", views.receipt, name="receipt"),
]
