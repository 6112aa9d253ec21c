// Passes each request on to `cart`. Usage: node web.js PORT CART_PORT
const { NodeSDK } = require("@opentelemetry/sdk-node");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { logs, SeverityNumber } = require("@opentelemetry/api-logs");

new NodeSDK({ instrumentations: [new HttpInstrumentation()] }).start();

// Loaded after the SDK, which patches it.
const http = require("http");
const [port, cartPort] = process.argv.slice(2).map(Number);

http
  .createServer((request, response) => {
    logs.getLogger("web").emit({ severityNumber: SeverityNumber.INFO, body: `got ${request.url}` });
    http.get(`http://127.0.0.1:${cartPort}${request.url}`, (answer) => {
      response.writeHead(answer.statusCode);
      answer.pipe(response);
    });
  })
  .listen(port, "127.0.0.1");
