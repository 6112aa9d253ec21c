// An OpenID Connect provider on loopback: node provider.js PORT PEOPLE.json SECRET CALLBACK
// Its development pages accept any password. It reads the people again for each sign-on.
import { readFileSync } from "node:fs";
import Provider from "oidc-provider";

const [port, people, secret, callback] = process.argv.slice(2);

new Provider(`http://localhost:${port}`, {
  clients: [{ client_id: "govern", client_secret: secret, redirect_uris: [callback] }],
  claims: { profile: ["preferred_username"], email: ["email"], groups: ["groups"] },
  findAccount: (_context, sub) => ({
    accountId: sub,
    claims: () => ({ sub, ...JSON.parse(readFileSync(people))[sub] }),
  }),
}).listen(Number(port), "127.0.0.1");
