"""Register `orders` and follow it, with py-eureka-client."""

import os
import time

from py_eureka_client import eureka_client

# The library renews the lease, and reads changes after each renewal.
client = eureka_client.init(
    eureka_server=os.environ.get("EUREKA_URL", "http://127.0.0.1:8761/eureka"),
    app_name="orders",
    instance_host="127.0.0.1",
    instance_ip="127.0.0.1",
    instance_port=int(os.environ.get("PORT", "8011")),
    renewal_interval_in_secs=2,
    duration_in_secs=15,
)

shown = None
try:
    while True:
        instances = client.applications.get_application("ORDERS").up_instances
        addresses = sorted(f"{instance.ipAddr}:{instance.port.port}" for instance in instances)
        if addresses != shown:
            print("orders:", *addresses, flush=True)
            shown = addresses
        time.sleep(0.2)
except KeyboardInterrupt:
    eureka_client.stop()
