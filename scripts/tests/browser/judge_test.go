package browser_test

import (
	"fmt"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

// judgeCases takes the shared cases, and gives two lines for each: what it has got, and what it wants.
const judgeCases = `import('./static/judge.js').then(({ judge, durationMS, lateMS }) => %s.map(c => {
	const holders = { held: [{ token: 7 }], other: [{ token: 8 }], free: [], unknown: null }[c.lease]
	const v = judge(new TextEncoder().encode(JSON.stringify(c.record)), holders)
	const now = Date.parse(c.now ?? '2026-01-05T04:00:00Z')
	const got = v && { ...v, duration_ms: durationMS(v, now), late_at: v.lateAt, late_ms: lateMS(v, now) }
	const line = v => c.name + ': ' + JSON.stringify(v && [v.state, v.result || '', v.success, v.counted, Boolean(v.damaged), v.duration_ms, v.late_at, v.late_ms])
	return [line(got), line(c.want)]
}))`

func TestWebPageJudgesTheSharedRecords(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	var results [][2]string
	b.Open(c.Nodes[0].URL(), 1280, 600).Must(fmt.Sprintf(judgeCases, checkout.Read(t, "testdata/jobs/records.json")), &results)
	if len(results) == 0 {
		t.Error("there are no cases")
	}
	for _, r := range results {
		if r[0] != r[1] {
			t.Errorf("got  %s\nwant %s", r[0], r[1])
		}
	}
}
