"""Register `orders`, follow it and its configuration, with nacos-sdk-python over gRPC."""

import asyncio
import os
from contextlib import suppress

from v2 import nacos

ME = {"service_name": "orders", "ip": "127.0.0.1", "port": int(os.environ.get("PORT", "8013"))}


async def show_instances(instances):
    addresses = sorted(
        f"{instance.ip}:{instance.port}" for instance in instances if instance.healthy
    )
    print("orders:", *addresses, flush=True)


async def show_config(_tenant, _group, _data_id, content):
    print("config:", content.strip(), flush=True)


async def main():
    settings = (
        nacos.ClientConfigBuilder()
        .server_address(os.environ.get("NACOS_ADDR", "127.0.0.1:8848"))
        .log_dir(".cache")
        .cache_dir(".cache")
        .build()
    )
    settings.not_load_cache_at_start = True
    naming = await nacos.NacosNamingService.create_naming_service(settings)
    config = await nacos.NacosConfigService.create_config_service(settings)

    await naming.register_instance(nacos.RegisterInstanceParam(**ME))
    await naming.subscribe(
        nacos.SubscribeServiceParam(service_name="orders", subscribe_callback=show_instances)
    )
    item = nacos.ConfigParam(data_id="orders.properties", group="DEFAULT_GROUP")
    await show_config("", item.group, item.data_id, await config.get_config(item))
    await config.add_listener(item.data_id, item.group, show_config)

    try:
        await asyncio.Event().wait()
    finally:
        await naming.deregister_instance(nacos.DeregisterInstanceParam(**ME))
        await config.shutdown()
        await naming.shutdown()


with suppress(KeyboardInterrupt):
    asyncio.run(main())
