package orms

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// endSession stalls a job until its session has been ended, in the way that a successor's guard does it.
const endSession = `
const ended = new Promise((resolve) => client.once("end", resolve));
await pool.query("SELECT pg_terminate_backend($1)", [client.processID]);
await ended;
console.log("the job has", "survived");
`

// listenerGuide ends the session of the Node program in docs/guide/databases.md before its commit.
// The program must survive that, and must die without the listener that the page shows.
func listenerGuide(t *testing.T, tools *Tools, server *Server) {
	t.Parallel()
	program := checkout.Read(t, runners+"guide/by_hand.mjs")
	const commit, listener = `await client.query("COMMIT")`, `pool.on("connect"`
	stalled := strings.NewReplacer(commit, endSession+commit, "waitMs:", "ttlMs: 600_000, waitMs:").Replace(program)
	node := tools.StartNode(t)
	db := newShop(t, tools, server)
	for _, c := range []struct{ name, source, want string }{
		{"with_listener.mjs", stalled, "the job has survived"},
		{"without_listener.mjs", strings.Replace(stalled, listener, "// "+listener, 1), "Unhandled 'error' event"},
	} {
		state, output, _ := runInShop(t, tools, db, prepareExample(t, tools, c.name, c.source), node.Environ())
		if state != "new" || !strings.Contains(string(output), c.want) {
			t.Errorf("%s: the order is %q; want no change, and %q in:\n%s", c.name, state, c.want, output)
		}
	}
}
