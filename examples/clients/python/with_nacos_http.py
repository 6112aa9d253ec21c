"""Register `orders`, follow it and its configuration, with nacos-sdk-python over HTTP."""

import os
import sys
import time

import nacos

PORT = int(os.environ.get("PORT", "8012"))


def show_config(content):
    print("config:", (content or "").strip(), flush=True)


def main():
    client = nacos.NacosClient(os.environ.get("NACOS_ADDR", "127.0.0.1:8848"), logDir=".cache")
    client.set_options(no_snapshot=True)
    client.add_naming_instance("orders", "127.0.0.1", PORT, heartbeat_interval=5)

    content = client.get_config("orders.properties", "DEFAULT_GROUP")
    show_config(content)
    client.add_config_watcher(
        "orders.properties", "DEFAULT_GROUP", lambda event: show_config(event["content"]), content
    )

    shown = None
    try:
        while True:
            try:
                hosts = client.list_naming_instance("orders", healthy_only=True)["hosts"]
            except Exception as error:  # noqa: BLE001 - the library raises many unrelated classes
                print("retrying:", error, file=sys.stderr)
            else:
                addresses = sorted(f"{host['ip']}:{host['port']}" for host in hosts)
                if addresses != shown:
                    print("orders:", *addresses, flush=True)
                    shown = addresses
            time.sleep(1)
    except KeyboardInterrupt:
        client.remove_naming_instance("orders", "127.0.0.1", PORT)
        client.process_mgr.shutdown()
        os._exit(0)  # The library's threads never end.


if __name__ == "__main__":  # The library starts a helper process.
    main()
