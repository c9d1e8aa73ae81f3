"""A web service on a local ledger. gunicorn runs a copy of this file."""

import os
from decimal import Decimal
from uuid import UUID

from fastapi import FastAPI, Response
from pydantic import BaseModel

import stele.client
from stele.client import Document, Rows, Written

ledger = stele.open("books")
ledger.create_table("fees", ["amount DECIMAL(38, 2) NOT NULL"])
app = FastAPI()


class Fee(BaseModel):
    amount: Decimal


@app.put("/fees/{key}")
def put_fee(key: UUID, fee: Fee, response: Response) -> Written:
    response.headers["Worker"] = str(os.getpid())
    return ledger.put("fees", key, fee, idempotency_key=key)


@app.get("/fees/{key}")
def get_fee(key: UUID) -> Document:
    return ledger.get("fees", key, verify=True)


@app.get("/fees/{key}/receipt")
def get_receipt(key: UUID) -> Response:
    return Response(ledger.receipt("fees", key), media_type="application/json")


@app.get("/total")
def total() -> Rows:
    return ledger.query("SELECT SUM(amount) AS total FROM fees")
