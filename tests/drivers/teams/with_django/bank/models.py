from django.db import models


class Account(models.Model):
    name = models.CharField(max_length=40, unique=True)
    balance = models.DecimalField(max_digits=12, decimal_places=2, default=0)
    fax = models.TextField(null=True)

    class Meta:
        db_table = "accounts"


class Payment(models.Model):
    id = models.UUIDField(primary_key=True)
    payer = models.ForeignKey(Account, models.PROTECT, related_name="sent")
    payee = models.ForeignKey(Account, models.PROTECT, related_name="received")
    amount = models.DecimalField(max_digits=12, decimal_places=2)
    memo = models.CharField(max_length=40, null=True)
    created_at = models.DateTimeField()

    class Meta:
        db_table = "payments"
