"""A writer or a reader with nacos-sdk-python. See fault_reports.py for the output."""

import asyncio
import itertools
import os
import sys

from v2 import nacos

NAME, GROUP = f"nacos-python {sys.argv[1]}", "DEFAULT_GROUP"


async def show_list(instances):
    print(NAME, "list", [each.port for each in instances if each.healthy], flush=True)


async def show_item(_tenant, _group, _name, content):
    print(NAME, "item", content, flush=True)


async def main():
    nodes = ",".join(f"{host}:8848" for host in os.environ["NODES"].split(","))
    settings = nacos.ClientConfigBuilder().server_address(nodes).log_dir(".").cache_dir(".").build()
    naming = await nacos.NacosNamingService.create_naming_service(settings)
    config = await nacos.NacosConfigService.create_config_service(settings)
    await naming.subscribe(
        nacos.SubscribeServiceParam(service_name="orders", subscribe_callback=show_list)
    )
    await config.add_listener("orders.properties", GROUP, show_item)
    if sys.argv[1] == "reader":
        await asyncio.Event().wait()
    own = nacos.RegisterInstanceParam(service_name="orders", ip=os.environ["HOST"], port=8006)
    await naming.register_instance(own)
    for number in itertools.count():
        item = nacos.ConfigParam(data_id=f"python-{number % 97}", group=GROUP, content=str(number))
        # The library may also cancel the request, which must not end this program.
        (result,) = await asyncio.gather(config.publish_config(item), return_exceptions=True)
        print(NAME, "write", result is True, flush=True)
        await asyncio.sleep(2)


asyncio.run(main())
