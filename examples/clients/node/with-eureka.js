// Register `orders` and follow it, with eureka-js-client.
const { Eureka } = require("eureka-js-client");

const port = Number(process.env.PORT ?? 8021);
const urls = (process.env.EUREKA_URL ?? "http://127.0.0.1:8761/eureka").split(",");

const client = new Eureka({
  instance: {
    app: "orders",
    vipAddress: "orders",
    instanceId: `127.0.0.1:orders:${port}`,
    hostName: "127.0.0.1",
    ipAddr: "127.0.0.1",
    port: { $: port, "@enabled": true },
    dataCenterInfo: {
      "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
      name: "MyOwn",
    },
    leaseInfo: { renewalIntervalInSecs: 2, durationInSecs: 15 },
  },
  eureka: {
    serviceUrls: { default: urls.map((url) => `${url}/apps/`) },
    heartbeatInterval: 2000,
    registryFetchInterval: 2000,
  },
});

let shown;
client.on("registryUpdated", () => {
  const addresses = client
    .getInstancesByAppId("orders")
    .map((each) => `${each.ipAddr}:${each.port.$}`);
  const line = `orders: ${addresses.sort().join(" ")}`;
  if (line !== shown) console.log((shown = line));
});
client.start((error) => {
  if (error) throw error;
});
process.once("SIGINT", () => client.stop(() => process.exit()));
