// Package orms tests the adapters that fence an ORM's transactions: with one table of scenarios,
// with workers that are paused and killed, and with a benchmark. It drives each adapter through
// a runner, whose protocol is in testdata/orms/README.md. 'make orms' runs it.
package orms

import "fencepost/guard"

// A job is one request to a runner.
type job struct {
	Dialect  guard.Dialect `json:"dialect"`
	Port     int           `json:"port"`
	User     string        `json:"user"`
	Database string        `json:"database"`
	Pool     int           `json:"pool"`
	Steps    []step        `json:"steps"`
}

// An answer is what a runner says after a job.
type answer struct {
	Errors map[string]failure `json:"errors"`
	Values map[string]string  `json:"values"`
}

type failure struct {
	Kind    string `json:"kind"`
	Refusal string `json:"refusal"`
	Message string `json:"message"`
}

// A step is one node of a job's tree.
type step struct {
	Op           string   `json:"op"`
	Name         string   `json:"name,omitempty"`
	TTL          int      `json:"ttl,omitempty"`
	Slots        int      `json:"slots,omitempty"`
	Resources    []string `json:"resources,omitempty"`
	ReadOnly     bool     `json:"read_only,omitempty"`
	Serializable bool     `json:"serializable,omitempty"`
	RequiresNew  bool     `json:"requires_new,omitempty"`
	Label        string   `json:"label,omitempty"`
	Text         string   `json:"text,omitempty"`
	Times        int      `json:"times,omitempty"`
	Unrelated    bool     `json:"unrelated,omitempty"`
	URL          string   `json:"url,omitempty"`
	Steps        []step   `json:"steps,omitempty"`
}

const (
	table = "entries"
	// longTTL, in seconds, outlasts every test. So a client never notices by itself that it was replaced.
	longTTL = 3600
)

func lease(name string, steps ...step) step {
	return step{Op: "lease", Name: name, TTL: longTTL, Steps: steps}
}

func fenced(steps ...step) step { return fencedOn([]string{table}, steps...) }

func fencedOn(resources []string, steps ...step) step {
	return step{Op: "fenced", Resources: resources, Steps: steps}
}

func unfenced(steps ...step) step    { return step{Op: "unfenced", Steps: steps} }
func transaction(steps ...step) step { return step{Op: "transaction", Steps: steps} }
func savepoint(steps ...step) step   { return step{Op: "savepoint", Steps: steps} }
func write(label string) step        { return step{Op: "write", Label: label} }
func read() step                     { return step{Op: "read"} }
func raw(text string) step           { return step{Op: "sql", Text: text} }
func query(name, text string) step   { return step{Op: "sql", Name: name, Text: text} }
func check() step                    { return step{Op: "check"} }
func fail() step                     { return step{Op: "fail"} }
func join(name string) step          { return step{Op: "join", Name: name} }
func call(url string) step           { return step{Op: "call", URL: url} }

func readOnly(steps ...step) step {
	return step{Op: "transaction", ReadOnly: true, Steps: steps}
}

func serializable(steps ...step) step {
	return step{Op: "transaction", Serializable: true, Steps: steps}
}

func requiresNew(steps ...step) step {
	return step{Op: "transaction", RequiresNew: true, Steps: steps}
}

func try(name string, steps ...step) step {
	return step{Op: "try", Name: name, Steps: steps}
}

func repeat(times int, steps ...step) step {
	return step{Op: "repeat", Times: times, Steps: steps}
}

func block(steps ...step) step { return repeat(1, steps...) }

func spawn(name string, steps ...step) step {
	return step{Op: "spawn", Name: name, Steps: steps}
}

func spawnUnrelated(name string, steps ...step) step {
	return step{Op: "spawn", Name: name, Unrelated: true, Steps: steps}
}

// withoutTheLine returns the same job as somebody writes it who has forgotten the adapter.
func withoutTheLine(s step) step {
	var steps []step
	for _, inner := range s.Steps {
		steps = append(steps, withoutTheLine(inner))
	}
	if s.Op == "fenced" || s.Op == "unfenced" {
		return block(steps...)
	}
	s.Steps = steps
	return s
}
