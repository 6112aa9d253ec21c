"""vault.py NODES DATABASE STOP: pays the Java bank `east`, with a TCC branch beside its AT one."""

import random
import sys
import time
import uuid
from pathlib import Path

import httpx
import psycopg

import ssgovern

NODES, DATABASE, STOP = sys.argv[1:]
HOLD = "insert into held values (%(id)s, %(amount)s)"
RELEASE = "delete from held where id = %(id)s"
BOOK = "insert into ledger values (%(id)s, %(amount)s)"
PAY = "update account set balance = balance + %(amount)s where id = 0"


def running(*statements):
    def obey(step):
        with psycopg.connect(DATABASE) as db, step.barrier(db) as first:
            for statement in statements if first else ():
                db.execute(statement, step.json)

    return obey


with ssgovern.blocking.connect(NODES.split(",")) as registry, httpx.Client(trust_env=False) as http:
    vault = registry.resource("vault")
    vault.do(running(HOLD))
    vault.undo(running(RELEASE))
    vault.confirm(running(RELEASE, BOOK, PAY))
    while not Path(STOP).exists():
        transfer, amount = str(uuid.uuid4()), random.randrange(1, 50)
        try:
            with registry.transaction("pay east", timeout=15) as xid:
                vault.join({"id": transfer, "amount": -amount})
                booking = {"transfer": transfer, "amount": amount}
                url = "http://127.0.0.1:8051/book"
                http.post(url, params=booking, headers={"TX_XID": xid}).raise_for_status()
                if amount % 5 == 0:
                    raise ssgovern.Refused("refused after both bookings")
            print("committed:", transfer, flush=True)
        except (ssgovern.SsGovernError, ssgovern.Refused, httpx.HTTPError) as error:
            print("failed:", transfer, repr(error), flush=True)
            time.sleep(0.5)
    print("stopped: yes", flush=True)
    while True:
        time.sleep(60)
