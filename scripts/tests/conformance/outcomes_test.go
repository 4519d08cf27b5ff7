//go:build conformance && linux

package conformance

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
)

// A trial is a call under a fault, and the outcome that it must have.
type trial struct {
	what   string
	begin  func(key string) (*call, *fault)
	want   string
	unsure string // the outcome if a slow machine makes an attempt time out: then the trial is repeated
}

// try runs trials side by side, and returns their results.
func (s *scene) try(trials ...trial) (results []line) {
	for round := 1; len(trials) > 0; round++ {
		calls, faults := make([]*call, len(trials)), make([]*fault, len(trials))
		for i, t := range trials {
			s.trials++
			calls[i], faults[i] = t.begin(s.name(fmt.Sprint("trial", s.trials)))
		}
		var again []trial
		for i, t := range trials {
			got := calls[i].result()
			landed := len(faults[i].Hits()) > 0
			switch {
			case landed && got.is(t.want):
				results = append(results, got)
			case landed && !got.is(t.unsure):
				s.Errorf("%s: got %s, want %s", t.what, got, t.want)
			case round < tries:
				printRepeat(os.Stdout, s, fmt.Sprintf("the trial %q ended %s; the fault landed: %t", t.what, got.Outcome, landed))
				again = append(again, t)
			default:
				s.timed().Errorf("%s: got %s, want %s; the fault landed: %t", t.what, got, t.want, landed)
			}
		}
		trials = again
	}
	return results
}

// eachCode visits the table that all clients follow.
func (s *scene) eachCode(visit func(code wire.Code, status int, want string)) {
	text, err := os.ReadFile(root + "/httpapi/wire/testdata/outcomes.json")
	s.must(err)
	var table map[string]map[wire.Code]int
	s.must(json.Unmarshal(text, &table))
	for outcome, codes := range table {
		for code, status := range codes {
			want := outcome
			if outcome == "refused" {
				want += " " + string(code)
			}
			if code == wire.CodeStaleToken {
				want = "lost"
			}
			visit(code, status, want)
		}
	}
}

// Each code gets a lease of its own, since some end it.
func everyCode(s *scene) {
	a := s.connect(impatient())
	var trials []trial
	s.eachCode(func(code wire.Code, _ int, want string) {
		trials = append(trials, trial{string(code), func(key string) (*call, *fault) {
			f := s.proxy.Inject(to(key), faultproxy.Refuse(code))
			return a.hold(key, time.Hour).put(key, "v"), f
		}, want, "unknown"})
	})
	s.try(trials...)
}

func everyCodeAfterALostAnswer(s *scene) {
	a := s.connect(impatient())
	var trials []trial
	s.eachCode(func(code wire.Code, status int, want string) {
		switch status {
		case http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed, http.StatusUnprocessableEntity:
		default:
			want = "unknown"
		}
		trials = append(trials, trial{string(code), func(key string) (*call, *fault) {
			f := s.proxy.Inject(to(key), faultproxy.Refuse(code))
			s.proxy.Inject(faultproxy.First(to(key)), faultproxy.Reset)
			return a.hold(key, time.Hour).put(key, "v"), f
		}, want, "unknown"})
	})
	s.try(trials...)
}

func noAnswer(s *scene) {
	a := s.connect(impatient())
	lease := a.hold(s.name("job"), time.Hour)
	var trials []trial
	for what, do := range map[string]faultproxy.Action{"reset": faultproxy.After(faultproxy.Reset), "silence": faultproxy.After(faultproxy.Hang), "504": faultproxy.Refuse(wire.CodeOutcomeUnknown)} {
		trials = append(trials, trial{"a write that meets " + what, func(key string) (*call, *fault) {
			f := s.proxy.Inject(to(key), do)
			return lease.put(key, "v"), f
		}, "unknown", ""}, trial{"a read that meets " + what, func(key string) (*call, *fault) {
			f := s.proxy.Inject(to(key), do)
			return a.get(key), f
		}, "unavailable", ""})
	}
	s.try(trials...)
}

func nobodyListens(s *scene) {
	s.proxy.Down()
	a := s.connect(impatient())
	acquire, get := a.ask(s.name("job"), time.Hour, 0), a.get(s.name("k"))
	acquire.want("unavailable")
	get.want("unavailable")
	s.must(s.proxy.Up())
	a.hold(s.name("job"), time.Hour)
}

func answersOfAProxy(s *scene) {
	a := s.connect(impatient())
	lease := a.hold(s.name("job"), time.Hour)
	put := func(what string, do faultproxy.Action) trial {
		return trial{what, func(key string) (*call, *fault) {
			f := s.proxy.Inject(to(key), do)
			return lease.put(key, "v"), f
		}, "unknown", ""}
	}
	s.try(put("200", faultproxy.ErrorPage(200)), put("202", faultproxy.ErrorPage(202)),
		put("502", faultproxy.ErrorPage(502)), put("503", faultproxy.ErrorPage(503)), put("504", faultproxy.ErrorPage(504)),
		put("200 with foreign JSON", foreignSuccess),
		put("503 with a foreign code", func(x *exchange) {
			x.Reply(&faultproxy.Answer{Status: 503, Header: http.Header{"Content-Type": {wire.ContentTypeProblem}}, Body: []byte(`{"code":"upstream_down"}`)})
		}),
		trial{"a proxy's 404 is not a missing key", func(key string) (*call, *fault) {
			f := s.proxy.Inject(to(key), faultproxy.ErrorPage(404))
			return a.get(key), f
		}, "refused", "unavailable"})
	s.until("the error names the proxy", func() bool {
		results := s.try(put("503", faultproxy.ErrorPage(503)))
		return len(results) == 1 && strings.Contains(results[0].Message, "proxy")
	})
}

// Only a node's document settles a write that may have been applied.
func proxyRefusalsAfterALostAnswer(s *scene) {
	lease := s.connect().hold(s.name("job"), time.Hour)
	var trials []trial
	for what, do := range map[string]faultproxy.Action{
		"404": faultproxy.ErrorPage(http.StatusNotFound),
		"409": faultproxy.ErrorPage(http.StatusConflict),
		"404 with a gateway's JSON": func(x *exchange) {
			x.Reply(&faultproxy.Answer{Status: 404, Header: http.Header{"Content-Type": {"application/json"}}, Body: []byte(`{"code":"not_found"}`)})
		},
	} {
		trials = append(trials, trial{what, func(key string) (*call, *fault) {
			f := s.proxy.Inject(to(key), do)
			s.proxy.Inject(faultproxy.First(to(key)), faultproxy.After(faultproxy.Reset))
			return lease.put(key, "v"), f
		}, "unknown", ""})
	}
	s.try(trials...)
}

func foreignSuccess(x *exchange) {
	x.Reply(&faultproxy.Answer{Status: 200, Header: http.Header{"Content-Type": {"application/json"}}, Body: []byte(`{"status":"ok"}`)})
}

// A grant that is not the API's has no token, so no work may start.
func foreignGrant(s *scene) {
	a := s.connect(impatient())
	s.try(trial{"an acquire", func(name string) (*call, *fault) {
		f := s.proxy.Inject(acquires, foreignSuccess)
		c := a.ask(name, time.Hour, 0)
		if c.next(0).Event == "held" {
			s.Fatal("work has started without a token")
		}
		return c, f
	}, "unknown", ""})
}
