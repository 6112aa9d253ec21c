"""Register `orders`, follow it and its configuration, with py-consul."""

import os
import sys
import threading
import time

import consul

CONSUL = os.environ.get("CONSUL_HOST", "127.0.0.1"), int(os.environ.get("CONSUL_PORT", "8500"))
PORT = int(os.environ.get("PORT", "8014"))
ID = f"orders-{PORT}"


def follow_instances(client, index):
    index, entries = client.health.service("orders", passing=True, index=index)
    addresses = sorted("{Address}:{Port}".format(**entry["Service"]) for entry in entries)
    print("orders:", *addresses, flush=True)
    return index


def follow_config(client, index):
    index, entry = client.kv.get("orders.properties", index=index)
    print("config:", entry["Value"].decode().strip() if entry else "", flush=True)
    return index


def report_health(client, _index):
    client.agent.check.ttl_pass(f"service:{ID}")
    time.sleep(3)


def repeat(step):
    """Call a step for ever. With the index of its previous answer, a read waits for a change."""
    client, index = consul.Consul(*CONSUL), None
    while True:
        try:
            index = step(client, index)
        except (OSError, consul.ConsulException) as error:
            print("retrying:", error, file=sys.stderr)
            time.sleep(1)


agent = consul.Consul(*CONSUL).agent
check = {"TTL": "15s", "DeregisterCriticalServiceAfter": "1m"}
agent.service.register("orders", service_id=ID, address="127.0.0.1", port=PORT, check=check)
for step in (follow_instances, follow_config, report_health):
    threading.Thread(target=repeat, args=(step,), daemon=True).start()
try:
    threading.Event().wait()
except KeyboardInterrupt:
    agent.service.deregister(ID)
