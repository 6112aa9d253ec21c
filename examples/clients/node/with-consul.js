// Register `orders`, follow it and its configuration, with consul.
const Consul = require("consul");

const port = Number(process.env.PORT ?? 8023);
const id = `orders-${port}`;
const consul = new Consul({
  host: process.env.CONSUL_HOST ?? "127.0.0.1",
  port: process.env.CONSUL_PORT ?? 8500,
});
const report = (error) => console.error("retrying:", error.message);

function follow(method, options, show) {
  consul.watch({ method, options, backoffMax: 1000 }).on("change", show).on("error", report);
}

async function main() {
  const check = { ttl: "15s", status: "passing", deregistercriticalserviceafter: "1m" };
  await consul.agent.service.register({ id, name: "orders", address: "127.0.0.1", port, check });
  setInterval(() => consul.agent.check.pass(`service:${id}`).catch(report), 3000);

  follow(consul.health.service, { service: "orders", passing: true }, (entries) => {
    console.log(
      "orders:",
      ...entries.map(({ Service }) => `${Service.Address}:${Service.Port}`).sort(),
    );
  });
  follow(consul.kv.get, { key: "orders.properties" }, (entry) => {
    console.log("config:", (entry?.Value ?? "").trim());
  });

  process.once("SIGINT", async () => {
    await consul.agent.service.deregister(id);
    process.exit();
  });
}

main();
