//go:build python && linux

package python

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/nodes"
	"fencepost/scripts/testtools"
)

// A start is one call of a job, with the machine's clock at Now.
type start struct {
	Now, Zone, Value string
	Seconds          float64
}

// pythonStarts prints the outcome of each start, as startInGo returns it.
const pythonStarts = `
import json
from fencepost import Client, Error, _once, _record
client = Client()
for line in open("starts"):
    name, start = json.loads(line)
    _once.now = lambda: _record.parse_time(start["Now"])
    when = {"value": start["Value"]} if start["Value"] else {"per": start["Seconds"], "zone": start["Zone"]}
    try:
        run = client.once(name, lambda lease, run: None, ttl=600, **when)
        print(str(run.ran).lower(), int(run.period.timestamp()) if run.period else run.value)
    except Error as e:
        print("future" if "in the future" in str(e) else "forgotten" if "can't tell" in str(e) else e)
`

// Clients in both languages can share a job only if they agree on when it is due.
func TestOnceAgreesWithGo(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "python3")
	cluster := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags()})
	api, err := client.New(cluster.URLs())
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()

	var lines, want []string
	for job, starts := range append(periodJobs(t), valueJob()) {
		for _, s := range starts {
			line, _ := json.Marshal([]any{fmt.Sprint("python/", job), s})
			lines, want = append(lines, string(line)), append(want, startInGo(t, api, fmt.Sprint("go/", job), s))
		}
	}
	for _, outcome := range []string{"true", "false", "future", "forgotten"} {
		if !strings.Contains(strings.Join(want, "\n"), outcome) {
			t.Errorf("no start has the outcome %s", outcome)
		}
	}

	library, _ := filepath.Abs("../../client/python")
	s := newShell(t)
	s.env = append(os.Environ(), "PYTHONPATH="+library, "FENCEPOST_ENDPOINTS="+cluster.URLs()[0])
	s.write("starts", strings.Join(lines, "\n"))
	got := strings.Split(s.run("python3", "-B", "-c", pythonStarts), "\n")
	for i := range want {
		if i == len(got) || got[i] != want[i] {
			t.Fatalf("start %s: Python says %q, Go %q", lines[i], got[i:min(i+1, len(got))], want[i])
		}
	}
}

func startInGo(t *testing.T, api *client.Client, name string, s start) string {
	now, _ := time.Parse(time.RFC3339, s.Now)
	once := client.Once{For: s.Value, Now: func() time.Time { return now }}
	if s.Value == "" {
		once.Per, once.Zone = time.Duration(s.Seconds)*time.Second, zone(t, s.Zone)
	}
	run, ran, err := api.DoOnce(t.Context(), name, once, func(context.Context, *client.Lease, client.OnceRun) error { return nil }, client.TTL(10*time.Minute))
	switch {
	case err == nil && s.Value == "":
		return fmt.Sprint(ran, " ", run.Period.Unix())
	case err == nil:
		return fmt.Sprint(ran, " ", run.Value)
	case strings.Contains(err.Error(), "in the future"):
		return "future"
	case strings.Contains(err.Error(), "can't tell"):
		return "forgotten"
	}
	t.Fatal(err)
	return ""
}

func zone(t *testing.T, name string) *time.Location {
	zone, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

// periodJobs start around both changes of daylight saving. Havana repeats midnight, Santiago the hour
// before it, and both skip midnight. Lord Howe moves by half an hour, and St John's is 3.5 hours west.
func periodJobs(t *testing.T) (jobs [][]start) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, name := range []string{"Europe/Berlin", "America/Havana", "America/Santiago", "Australia/Lord_Howe", "America/St_Johns"} {
		for _, per := range []time.Duration{45 * time.Minute, 2 * time.Hour, 24 * time.Hour, 7 * 24 * time.Hour} {
			var starts []start
			change := time.Date(2025, 1, 1, 0, 0, 0, 0, zone(t, name))
			for range 2 {
				_, change = change.ZoneBounds()
				for _, halfHours := range []time.Duration{-2, -1, 0, 0, 1, 2, 4, 42, 46, 48, 48, 3} {
					now := change.Add(halfHours*30*time.Minute + time.Duration(random.Int64N(90e6)-60e6)*time.Microsecond)
					starts = append(starts, start{Now: now.Format(time.RFC3339Nano), Zone: name, Seconds: per.Seconds()})
				}
			}
			jobs = append(jobs, starts)
		}
	}
	return jobs
}

// valueJob has more values than the record keeps, and instants in several spellings.
func valueJob() (starts []start) {
	values := []string{"plain", "2999-01-01", "2020-01-01T01:00:00.50+01:00", "2020-01-01T00:00:00.5Z", "2020-01-01T00:00:00.500000001Z", "2020-13-01", "<é>"}
	for day := range 200 {
		values = append(values, time.Date(2021, 1, 1+day, 0, 0, 0, 0, time.UTC).Format(time.DateOnly))
	}
	for _, value := range append(values, "2021-01-01", "2020-01-01T00:00:00.5Z", "2019-05-05", "2020-06-06", "plain", "2020-13-01", "2021-01-01") {
		starts = append(starts, start{Now: "2026-01-01T00:00:00Z", Value: value})
	}
	return starts
}
