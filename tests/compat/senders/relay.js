// Answers each order with a call of the kind that it names. It uses the manual's setup.js.
const { grpc, shop, connect } = require("./setup");

const streamed = { Reserve: { ...shop.Stock.service.Reserve, responseStream: true } };
const stock = connect(shop.Stock, "stock");
const streams = connect(grpc.makeGenericClientConstructor(streamed, "Stock"), "stock");

const calls = {
  unary: (reply) => stock.Reserve({ value: "book" }, reply),
  stream: (reply) =>
    streams
      .Reserve({ value: "book" })
      .on("data", (item) => reply(null, item))
      .on("error", reply),
  http: (reply) =>
    fetch("http://prices/")
      .then((response) => response.text())
      .then((value) => reply(null, { value }), reply),
};

const server = new grpc.Server();
server.addService(shop.Orders.service, {
  Place: (call, reply) => calls[call.request.value](reply),
});
server.bindAsync(
  `127.0.0.1:${process.argv[2]}`,
  grpc.ServerCredentials.createInsecure(),
  (error) => {
    if (error) throw error;
  },
);
