// Usage: node node.js PORT opentelemetry|skywalking
if (process.argv[3] === "skywalking") {
  require("skywalking-backend-js").default.start();
} else {
  const { NodeSDK } = require("@opentelemetry/sdk-node");
  const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
  new NodeSDK({ instrumentations: [new HttpInstrumentation()] }).start();
}
const http = require("http");

http
  .createServer((request, response) => {
    if (request.url === "/hang") {
      return setTimeout(() => response.end("late"), 3000);
    }
    const url = process.env.CALLEE + request.url.replace("/call", "");
    const call = http.request(url, { signal: AbortSignal.timeout(2000) }, (answer) =>
      answer.pipe(response),
    );
    call.on("error", () => response.writeHead(502).end()).end();
    response.on("close", () => response.writableEnded || call.destroy());
  })
  .listen(process.argv[2], "127.0.0.1");
