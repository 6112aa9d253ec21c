// Passes each request on to the next service. Usage: node web.js PORT NEXT_PORT
require("skywalking-backend-js").default.start();
const http = require("http");

const [port, next] = process.argv.slice(2);
http
  .createServer((request, response) => {
    const url = `http://127.0.0.1:${next}${request.url}`;
    http.request(url, (answer) => answer.pipe(response.writeHead(answer.statusCode))).end();
  })
  .listen(port, "127.0.0.1");
