"""Operators' actions through real client libraries. The clients' Python runs this, not pytest.

Usage: operations.py FUNCTION CALLS, where CALLS is a JSON list of argument lists.
"""

import asyncio
import json
import sys

import consul
import nacos
from py_eureka_client import eureka_basic
from v2.nacos import ClientConfigBuilder, ConfigParam, NacosConfigService

EUREKA, NACOS = "http://127.0.0.1:8761/eureka", "127.0.0.1:8848"
ITEM = "orders.properties", "DEFAULT_GROUP"


def enable_by_eureka(enabled, instance_id, _port):
    if enabled:
        asyncio.run(eureka_basic.delete_status_override(EUREKA, "ORDERS", instance_id, "0"))
    else:
        asyncio.run(eureka_basic.status_update(EUREKA, "ORDERS", instance_id, 0, "OUT_OF_SERVICE"))


def enable_by_nacos(enabled, _instance_id, port):
    client = nacos.NacosClient(NACOS, logDir=".cache")
    assert client.modify_naming_instance("orders", "127.0.0.1", port, enable=enabled)


def enable_by_consul(enabled, instance_id, _port):
    maintenance = "false" if enabled else "true"
    assert consul.Consul().agent.service.maintenance(instance_id, maintenance)


def publish_by_nacos_http(content):
    assert nacos.NacosClient(NACOS, logDir=".cache").publish_config(*ITEM, content)


def publish_by_nacos_grpc(content):
    async def publish():
        settings = ClientConfigBuilder().server_address(NACOS).log_dir(".cache").cache_dir(".cache")
        config = await NacosConfigService.create_config_service(settings.build())
        item = ConfigParam(data_id=ITEM[0], group=ITEM[1], content=content)
        assert await config.publish_config(item)
        await config.shutdown()

    asyncio.run(publish())


def publish_by_consul(content):
    assert consul.Consul().kv.put(ITEM[0], content)


if __name__ == "__main__":
    for arguments in json.loads(sys.argv[2]):
        globals()[sys.argv[1]](*arguments)
