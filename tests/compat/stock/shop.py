"""The stock application with nacos-sdk-python. It has the pages of the Spring applications."""

import asyncio
import os
import random
import signal

from aiohttp import ClientSession, web
from v2 import nacos

SERVICE, GROUP, HOST, PORT = "shop-python", "shop", os.environ["HOST"], 8080


class Shop:
    def __init__(self, naming, content):
        self.naming, self.content = naming, content

    async def on_change(self, _tenant, _group, _name, content):
        self.content = content

    async def addresses(self, service):
        query = nacos.ListInstanceParam(service_name=service, group_name=GROUP, healthy_only=True)
        return [
            f"{instance.ip}:{instance.port}" for instance in await self.naming.list_instances(query)
        ]

    async def title(self, _request):
        return web.Response(text=self.content.removeprefix("title="))

    async def instances(self, request):
        return web.json_response(await self.addresses(request.match_info["service"]))

    async def services(self, _request):
        listed = await self.naming.list_services(nacos.ListServiceParam(group_name=GROUP))
        return web.json_response(listed.services)

    async def host(self, _request):
        await asyncio.sleep(0.2)
        return web.Response(text=HOST)

    async def call(self, _request):
        peer = random.choice(await self.addresses(SERVICE))
        async with ClientSession() as session, session.get(f"http://{peer}/host") as answer:
            return web.Response(text=await answer.text(), status=answer.status)


async def main():
    nodes = ",".join(f"{node}:8848" for node in os.environ["NODES"].split(","))
    builder = nacos.ClientConfigBuilder().server_address(nodes)
    settings = builder.username("shop").password(os.environ["SHOP_TOKEN"]).build()
    naming = await nacos.NacosNamingService.create_naming_service(settings)
    config = await nacos.NacosConfigService.create_config_service(settings)
    item = f"{SERVICE}.properties"
    shop = Shop(naming, await config.get_config(nacos.ConfigParam(data_id=item, group=GROUP)))
    await config.add_listener(item, GROUP, shop.on_change)

    application = web.Application()
    application.router.add_get("/instances/{service}", shop.instances)
    for page in (shop.title, shop.host, shop.call, shop.services):
        application.router.add_get(f"/{page.__name__}", page)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, HOST, PORT).start()

    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    own = {"service_name": SERVICE, "group_name": GROUP, "ip": HOST, "port": PORT}
    await naming.register_instance(nacos.RegisterInstanceParam(**own))
    await stop.wait()
    await naming.deregister_instance(nacos.DeregisterInstanceParam(**own))
    # Callers get the new list only after the deregistration has returned.
    await asyncio.sleep(2)
    await runner.cleanup()


asyncio.run(main())
