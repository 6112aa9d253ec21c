"""A writer and a reader with py-consul, behind a balancer. See fault_reports.py for the output."""

import os
import threading
import time

import consul


def report(line):
    os.write(1, f"consul {line}\n".encode())


def follow_list(client, index):
    index, entries = client.health.service("orders", passing=True, index=index)
    report(f"reader list {[each['Service']['Port'] for each in entries]}")
    return index


def follow_item(client, index):
    index, entry = client.kv.get("orders.properties", index=index)
    report(f"reader item {entry['Value'].decode()}")
    return index


def write(client, _index):
    time.sleep(2)
    client.agent.check.ttl_pass("service:orders")
    report(f"writer write {client.kv.put(f'consul-{time.time_ns() % 97}', str(time.time()))}")


def repeat(step):
    client, index = consul.Consul("127.0.0.1", 8500), None
    while True:
        try:
            index = step(client, index)
        except (OSError, consul.ConsulException) as error:
            report("writer write false" if step is write else f"retries: {error}")
            time.sleep(1)


consul.Consul("127.0.0.1", 8500).agent.service.register(
    "orders", address=os.environ["HOST"], port=8007, check={"TTL": "30s"}
)
for each in (follow_list, follow_item, write):
    threading.Thread(target=repeat, args=(each,)).start()
