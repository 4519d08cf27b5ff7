//go:build suite && linux

package python

import (
	"path/filepath"
	"testing"

	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/testtools"
)

// pythonStarts prints the outcome of each start.
const pythonStarts = `
import json
from fencepost import Client, Error, _once
client = Client()
for line in open("starts"):
    name, start = json.loads(line)
    _once.now = lambda: _once.record.parse_time(start["Now"])
    when = {"value": start["Value"]} if start["Value"] else {"per": start["Seconds"], "zone": start["Zone"]}
    try:
        run = client.once(name, lambda lease, run: None, ttl=600, **when)
        print(str(run.ran).lower(), int(run.period.timestamp()) if run.period else run.value)
    except Error as e:
        print("future" if "in the future" in str(e) else "forgotten" if "can't tell" in str(e) else e)
`

func TestOnceAgreesWithGo(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "python3")
	library, _ := filepath.Abs("../../../client/python")
	s := clienttest.NewShell(t)
	s.Env = append(s.Env, "PYTHONPATH="+library)
	s.OnceAgreesWithGo("python3", "-B", "-c", pythonStarts)
}
