package clienttest

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// A start is one call of a job, with the machine's clock at Now.
type start struct {
	Now, Zone, Value string
	Seconds          float64
}

// OnceAgreesWithGo checks that a client can share a job with the Go client: they agree on when it is due.
//
// Each line of the file "starts" is a JSON list of a job's name and a start. For each, the command prints whether
// the job ran, and its period in Unix seconds or its value; or for those errors "future" or "forgotten".
func (s *Shell) OnceAgreesWithGo(command ...string) {
	t := s.T
	cluster := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags()})
	api, err := client.New(cluster.URLs())
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()

	var lines, want []string
	for job, starts := range append(periodJobs(t), valueJob()) {
		for _, s := range starts {
			line, _ := json.Marshal([]any{fmt.Sprint("other/", job), s})
			lines, want = append(lines, string(line)), append(want, startInGo(t, api, fmt.Sprint("go/", job), s))
		}
	}
	for _, outcome := range []string{"true", "false", "future", "forgotten"} {
		if !strings.Contains(strings.Join(want, "\n"), outcome) {
			t.Errorf("no start has the outcome %s", outcome)
		}
	}

	s.Env = append(s.Env, "FENCEPOST_ENDPOINTS="+cluster.URLs()[0])
	s.Write("starts", strings.Join(lines, "\n"))
	got := strings.Split(s.Run(command...), "\n")
	for i := range want {
		if i == len(got) || got[i] != want[i] {
			t.Fatalf("start %s: the client says %q, Go %q", lines[i], got[i:min(i+1, len(got))], want[i])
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
