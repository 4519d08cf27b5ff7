// Writes under a lease until 50 writes in a row have gone straight to the leader,
// or as many as the argument says have not.
const console = require("node:console");
const { subscribe } = require("node:diagnostics_channel");
const process = require("node:process");
const { withLease } = require("fencepost");

const limit = Number(process.argv[2] ?? Infinity);
let forwarded = 0;
let directInARow = 0;
subscribe("http.client.response.finish", ({ request, response }) => {
  if (request.method !== "PUT") return;
  const direct = response.headers["fencepost-leader"] === `${request.protocol}//${request.getHeader("host")}`;
  directInARow = direct ? directInARow + 1 : 0;
  if (!direct) forwarded++;
});

void withLease("job", { ttlMs: 600_000 }, async (lease) => {
  const deadline = Date.now() + 60_000;
  while (directInARow < 50 && forwarded < limit && Date.now() < deadline) await lease.put("job/key", "value");
  console.log(directInARow >= 50 ? "at the leader" : `${forwarded} writes were forwarded`);
});
