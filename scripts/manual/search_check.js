// Runs the site's own search worker outside a browser.
// Arguments: the worker's file, search.json, and the queries. Prints their results' locations.
const fs = require("node:fs");
const [worker, index, ...queries] = process.argv.slice(2);
const READY = 1,
  RESULTS = 3;

globalThis.self = globalThis;
require("node:vm").runInThisContext(fs.readFileSync(worker, "utf8"));

function ask(type, data, expected) {
  return new Promise((resolve, reject) => {
    self.postMessage = (answer) =>
      answer.type === expected ? resolve(answer.data) : reject(new Error("the search failed"));
    self.onmessage({ data: { type, data } });
  });
}

(async () => {
  const site = JSON.parse(fs.readFileSync(index, "utf8"));
  await ask(0, site, READY);
  const found = [];
  for (const input of queries) {
    const { items } = await ask(2, { input }, RESULTS);
    found.push(items.map((item) => site.items[item.id].location));
  }
  console.log(JSON.stringify(found));
})();
