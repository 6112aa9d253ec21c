// Register `orders`, follow it and its configuration, with nacos.
const { NacosConfigClient, NacosNamingClient } = require("nacos");

const me = { ip: "127.0.0.1", port: Number(process.env.PORT ?? 8022) };
const servers = (process.env.NACOS_ADDR ?? "127.0.0.1:8848").split(",");
const logger = { debug() {}, info() {}, warn: console.warn, error: console.error };

async function main() {
  const naming = new NacosNamingClient({ serverList: servers, logger });
  await naming.ready();
  await naming.registerInstance("orders", me);
  naming.subscribe("orders", (hosts) => {
    const addresses = hosts.filter((each) => each.healthy).map((each) => `${each.ip}:${each.port}`);
    console.log("orders:", ...addresses.sort());
  });

  const config = new NacosConfigClient({ serverAddr: servers, cacheDir: ".cache" });
  config.on("error", (error) => console.error("retrying:", error.message));
  config.subscribe({ dataId: "orders.properties", group: "DEFAULT_GROUP" }, (content) => {
    console.log("config:", (content ?? "").trim());
  });

  process.once("SIGINT", async () => {
    await naming.deregisterInstance("orders", me);
    process.exit();
  });
}

main();
