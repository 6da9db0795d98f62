"""The store's one table."""

from django.db import models


class Order(models.Model):
    item = models.CharField(max_length=100)

    def receipt_name(self) -> str:
        return f"receipts/{self.pk}.txt"
