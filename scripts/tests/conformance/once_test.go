//go:build conformance && linux

package conformance

import (
	"context"
	"encoding/json"
	"time"

	"fencepost/client"
	"fencepost/internal/rundetails"
	"fencepost/scripts/testkit/faultproxy"
)

func (a *adapter) once(name string, when fields) *call {
	return a.send("once", acquisition(name, time.Hour, patience), when)
}

// ran lets a job succeed if it starts, and says whether it did.
func (c *call) ran() bool {
	started := c.next(0).Event == "held"
	if started {
		c.about("finish")
	}
	if c.want("ok").Ran != started {
		c.t.Fatalf("%s: the job started: %t, but the result says otherwise", c.what, started)
	}
	return started
}

// runsHere says whether the Go client, and so the fencepost program, runs the job.
func (s *scene) runsHere(name string, once client.Once) bool {
	_, ran, err := s.observer.DoOnce(s.ctx(), name, once, func(context.Context, *client.Lease, client.OnceRun) error { return nil }, client.TTL(time.Hour))
	s.must(err)
	return ran
}

func onceForAValue(s *scene) {
	a, name := s.connect(), s.name("job")
	monday := fields{"for": "monday"}
	failing := a.once(name, monday)
	failing.token()
	second := a.once(name, monday)
	s.queue(name, 1)
	third := a.once(name, monday)
	s.queue(name, 2)
	failing.about("finish", fields{"fail": true})
	failing.want("failed")
	equal(s, "the second runs after a failure", second.ran(), true)
	equal(s, "the third runs after a success", third.ran(), false)
	equal(s, "the Go client repeats the run", s.runsHere(name, client.Once{For: "monday"}), false)

	equal(s, "the Go client runs another value", s.runsHere(name, client.Once{For: "2026-03-01T01:00:00+01:00"}), true)
	equal(s, "the same time in another zone runs", a.once(name, fields{"for": "2026-03-01T00:00:00Z"}).ran(), false)
	equal(s, "a new value runs", a.once(name, fields{"for": "tuesday"}).ran(), true)
	equal(s, "an older value runs again", a.once(name, monday).ran(), false)
	s.free(name)
}

// lastRun reads a job's record.
func (s *scene) lastRun(name string) client.OnceRun {
	var record struct{ Runs []client.OnceRun }
	s.must(json.Unmarshal([]byte(s.value(name+"/once")), &record))
	if len(record.Runs) == 0 {
		s.Fatal("the record has no runs")
	}
	return record.Runs[len(record.Runs)-1]
}

func oncePerPeriod(s *scene) {
	a, name, per := s.connect(), s.name("weekly"), 7*24*time.Hour
	for now := time.Now(); now.Sub(now.Round(per)).Abs() < time.Hour; { // the case must not cross a boundary
		per -= 24 * time.Hour
	}
	weekly := fields{"per_ms": per.Milliseconds()}
	equal(s, "the first start runs", a.once(name, weekly).ran(), true)
	equal(s, "the second start runs", a.once(name, weekly).ran(), false)
	equal(s, "the period", s.lastRun(name).Period.UTC(), time.Now().UTC().Truncate(per))
	equal(s, "the Go client repeats the run", s.runsHere(name, client.Once{Per: per}), false)

	name = s.name("shared")
	s.runsHere(name, client.Once{Per: per, Now: func() time.Time { return time.Now().Add(-per) }})
	equal(s, "it runs a period after the Go client", a.once(name, weekly).ran(), true)
	name = s.name("done")
	s.runsHere(name, client.Once{Per: per})
	equal(s, "it repeats the Go client's run", a.once(name, weekly).ran(), false)
}

func atMostOnce(s *scene) {
	a, name, when := s.connect(), s.name("job"), fields{"for": "monday", "at_most_once": true}
	failing := a.once(name, when)
	failing.token()
	equal(s, "the state while it runs", s.lastRun(name).State, "started")
	failing.about("finish", fields{"fail": true})
	failing.want("failed")
	equal(s, "it runs again", a.once(name, when).ran(), false)
}

// The record's "forgotten" keeps old dates from running again, so a client must not ignore one that it can't read.
func attemptKeepsLateAt(s *scene) {
	const record = `{"runs":[{"period":"2026-01-05T00:00:00Z","started":"2026-01-05T02:00:00Z","holder":"a","token":1,"state":"done","late_at":"2026-01-07T00:00:00Z"}]}`
	a, name := s.connect(), s.name("job")
	writer := a.hold(name, time.Hour)
	writer.put(name+"/once", record).want("ok")
	writer.finish()
	lateAt := func() string { return rundetails.LateAt([]byte(s.value(name + "/once"))).Format(time.DateOnly) }

	job := a.once(name, fields{"per_ms": time.Hour.Milliseconds()})
	job.token()
	equal(s, "the state of the run", s.lastRun(name).State, "trying")
	equal(s, "late_at while the job runs", lateAt(), "2026-01-07")
	job.finish()
	equal(s, "late_at after a success", lateAt(), time.Time{}.Format(time.DateOnly))
}

func onceWithADamagedRecord(s *scene) {
	a, name := s.connect(), s.name("job")
	for _, forgotten := range []string{"20260105", "0", "false", "[]", "{}"} {
		record := `{"runs":[{"value":"2026-02-01","started":"2026-02-01T03:00:00Z","state":"done"}],"forgotten":` + forgotten + "}"
		token := s.take(name)
		_, err := s.observer.Put(s.ctx(), name+"/once", []byte(record), client.Write{Token: token})
		s.must(err)
		s.release(name, token)
		a.once(name, fields{"for": "2026-01-01"}).wantBeforeWork("failed")
		equal(s, "the record", s.value(name+"/once"), record)
	}
}

func onceThatCannotBeRecorded(s *scene) {
	a, name, when := s.connect(), s.name("job"), fields{"for": "monday"}
	full := s.proxy.Inject(func(x *exchange) bool { return faultproxy.Changes(x) && to(name+"/once")(x) || txns(x) }, faultproxy.Refuse("forbidden"))
	a.once(name, when).wantBeforeWork("refused forbidden")
	full.Landed(s)
	full.Remove()

	job := a.once(name, when)
	s.release(name, job.token())
	job.about("finish")
	job.want("failed")
	equal(s, "a run that lost its lease is repeated", a.once(name, when).ran(), true)
}

// All jobs share one outage, because it has to be longer than the default patience.
func successOutlastsAnOutage(s *scene) {
	const shortTTL = client.DefaultPatience + 15*time.Second
	a, when := s.start(), fields{"for": "monday"}
	a.send("connect", fields{"endpoints": s.endpoints()}).want("ok")
	refused := a.once(s.name("refused"), when)
	unanswered := a.once(s.name("unanswered"), when)
	cancelled := a.once(s.name("cancelled"), when)
	limited := s.connect(fields{"patience_ms": 5000}).once(s.name("limited"), when)
	expiring := a.send("once", acquisition(s.name("expiring"), shortTTL, patience), when)
	jobs := []*call{refused, unanswered, cancelled, limited, expiring}
	for _, job := range jobs {
		job.token()
	}

	outage := s.proxy.Inject(faultproxy.Everything, faultproxy.Refuse("no_leader"))
	lostAnswers := s.proxy.Inject(to(s.name("unanswered/once")), faultproxy.After(faultproxy.Reset))
	for _, job := range jobs {
		job.about("finish")
	}
	lostAnswers.Applied(s)
	limited.want("failed")
	s.timed().wantNotRecorded(expiring)
	cancelled.running()
	cancelled.about("cancel")
	if l := cancelled.result(); !l.is("cancelled") {
		s.wantNotRecorded(cancelled)
	}

	outage.Remove()
	lostAnswers.Remove()
	for name, job := range map[string]*call{"refused": refused, "unanswered": unanswered} {
		job.want("ok")
		equal(s, "another machine repeats the job "+name, s.runsHere(s.name(name), client.Once{For: "monday"}), false)
	}
}

func (s *scene) wantNotRecorded(job *call) {
	if l := job.result(); !l.is("failed") {
		s.Fatalf("%s: got %s, want failed", job.what, l)
	}
}
