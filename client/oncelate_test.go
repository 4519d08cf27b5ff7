package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/internal/rundetails"
)

func TestOnceComputesTheLateAtOfTheSharedCases(t *testing.T) {
	var cases []struct {
		Name, Per, Zone string
		Record          json.RawMessage
	}
	text, err := os.ReadFile("../testdata/jobs/records.json")
	if err := errors.Join(err, json.Unmarshal(text, &cases)); err != nil {
		t.Fatal(err)
	}
	checked := 0
	for _, c := range cases {
		if c.Per == "" {
			continue
		}
		var record struct {
			Runs []struct {
				Started, Ended time.Time
				LateAt         time.Time `json:"late_at"`
			}
		}
		length, err := time.ParseDuration(c.Per)
		if err := errors.Join(err, json.Unmarshal(c.Record, &record)); err != nil {
			t.Fatal(err)
		}
		run := record.Runs[0]
		periods := calendar{length, onceZone(t, c.Zone)}
		period, _ := periods.due(run.Started, nil)
		if got := periods.lateAt(period, cmp.Or(run.Ended, run.Started)); !got.Equal(run.LateAt) {
			t.Errorf("%s: got %s, want %s", c.Name, got, run.LateAt)
		}
		checked++
	}
	if checked == 0 {
		t.Error("no case has a period")
	}
}

// It walks through the days around each change of the clocks, in steps that meet every boundary.
func TestOnceAPeriodEndsWhereTheNextBegins(t *testing.T) {
	t.Parallel()
	const step = 15 * time.Minute
	for _, name := range []string{"Europe/Berlin", "America/New_York", "America/Havana", "America/Santiago", "Australia/Lord_Howe"} {
		zone := onceZone(t, name)
		_, first := time.Date(2026, 1, 1, 0, 0, 0, 0, zone).ZoneBounds()
		_, second := first.ZoneBounds()
		for _, minutes := range []time.Duration{15, 45, 60, 90, 120, 300, 24 * 60, 7 * 24 * 60} {
			periods := calendar{minutes * time.Minute, zone}
			for _, change := range []time.Time{first, second} {
				for now := change.Add(-26 * time.Hour); now.Before(change.Add(26 * time.Hour)); now = now.Add(step) {
					start := periods.start(now)
					want := now
					for !periods.start(want).After(start) {
						want = want.Add(step)
					}
					if got := periods.end(now); !got.Equal(want) {
						t.Fatalf("%s, every %s: the period of %s ends at %s, want %s", name, periods.length, now, got, want)
					}
				}
			}
		}
	}
}

func storedLateAt(t *testing.T, c *Client) time.Time {
	t.Helper()
	key, err := c.Get(t.Context(), "job/once")
	if err != nil {
		t.Fatal(err)
	}
	return rundetails.LateAt(key.Value)
}

// runAsLock makes the run of a day with what 'fencepost lock' adds, or else without.
func runAsLock(ctx context.Context, c *Client, day int, once Once, adding, succeeding bool) error {
	now := time.Date(2026, 1, day, 3, 0, 0, 123456789, time.UTC)
	once.Per = 24 * time.Hour
	once.Now = func() time.Time { return now }
	turn, err := c.NewOnceTurn("job", once)
	if err != nil {
		return err
	}
	return c.Do(ctx, "job", func(ctx context.Context, l *Lease) error {
		describe := func(d rundetails.Details) {
			if adding {
				turn.shared().Details = d
				turn.shared().Succeeded = now
			}
		}
		describe(rundetails.Details{Began: now.Truncate(time.Millisecond)})
		if _, due, err := turn.Begin(ctx, l); err != nil || !due {
			return fmt.Errorf("day %d: due: %t, error: %w", day, due, err)
		}
		if !succeeding {
			return nil
		}
		describe(rundetails.Details{Began: now.Truncate(time.Millisecond), Ended: now.Truncate(time.Millisecond), ExitCode: new(0)})
		_, err := turn.Record(ctx)
		return err
	}, Holder("root@a-machine-with-a-name-of-some-length.example.com/4711"))
}

func TestOnceKeepsLateAtThroughAttemptsAndAddsNone(t *testing.T) {
	onceTest(t, func(t *testing.T, a, _ *Client, n *network) {
		if err := runAsLock(t.Context(), a, 5, Once{}, true, true); err != nil {
			t.Fatal(err)
		}
		before := len(n.requests("/once"))
		if err := runAsLock(t.Context(), a, 6, Once{}, false, false); err != nil {
			t.Fatal(err)
		}
		writes := 0
		for _, sent := range n.requests("/once")[before:] {
			if sent.method != http.MethodPut {
				continue
			}
			writes++
			if !strings.Contains(sent.body, `"state":"done","late_at":"2026-01-07T00:00:00Z"}`) {
				t.Errorf("an attempt wrote %s", sent.body)
			}
		}
		if writes != 2 {
			t.Errorf("%d writes, want a trial write and the attempt", writes)
		}
		onceWantRan(t, a, onceAt(24*time.Hour, "2026-01-06 04:00:00"), true)
		if at := storedLateAt(t, a); !at.IsZero() {
			t.Errorf("after a library's success, the job is late at %s", at)
		}
	})
}

// quotaOf refuses a write as a node does: it counts the value on top of the one that it replaces.
func quotaOf(limit int) fault {
	stored := 0
	return func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		if r.Method == http.MethodPut {
			if stored+int(r.ContentLength) > limit {
				status, _ := wire.CodeQuotaReached.HTTP()
				refuse(status, `{"code":"quota_reached"}`)(w, r)
				return
			}
			stored = int(r.ContentLength)
		}
		node.ServeHTTP(w, r)
	}
}

func TestOnceNeedsNoRoomForLateAt(t *testing.T) {
	// week reports whether all runs of some days could be recorded, and whether the record then has late_at.
	week := func(quota int, adding bool) (recorded, late bool) {
		onceTest(t, func(t *testing.T, a, _ *Client, n *network) {
			n.set(quotaOf(quota))
			for day, succeeding := range []bool{true, true, false, false, true, false} {
				if err := runAsLock(t.Context(), a, 5+day, Once{}, adding, succeeding); err != nil {
					return
				}
			}
			recorded = true
			late = !storedLateAt(t, a).IsZero()
		})
		return recorded, late
	}
	seen := map[string]bool{}
	for quota := 700; quota < 860; quota += 8 {
		plain, _ := week(quota, false)
		recorded, late := week(quota, true)
		if plain && !recorded {
			t.Errorf("a quota of %d has room for the plain records, but a run was refused", quota)
		}
		seen[fmt.Sprint(recorded, late)] = true
	}
	if len(seen) != 3 {
		t.Errorf("want quotas with room for nothing, for the plain records, and for late_at; got %v", seen)
	}
}
