package main

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

func TestLeasesShowsLastRunsToThoseWhoMayReadTheirKeys(t *testing.T) {
	t.Parallel()
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Permissions: true})
	as := map[string]string{}
	for name, rights := range map[string]string{
		"job":      "--acquire orders --read orders/once --write orders/once", // as in the recipes
		"operator": "--read orders",
		"auditor":  "--read orders/once/archive --read orders/once/arch",
		"stranger": "--read other",
	} {
		token, err := c.AddPrincipal(name, strings.Fields(rights)...)
		if err != nil {
			t.Fatal(err)
		}
		as[name] = "--auth-token=" + token
	}
	c.StartAll()
	job := "orders " + as["job"]
	onceLock(t, c, job+" --once-per 24h --holder a", c.Program+" kv put orders/once/note hello").WantExit(0)
	onceLock(t, c, job+" --once-name archive --once-for mon", "true").WantExit(0)
	onceLock(t, c, job+" --once-name archive --once-for tue --holder b", "false").WantExit(1)
	onceLock(t, c, job+" --once-name mail --once-for tue --at-most-once", "false").WantExit(1)
	onceLock(t, c, "orders/once --once-for other "+as["job"], "true").WantExit(0)
	wait, open := onceGate(t)
	running := onceLock(t, c, job+" --once-name pay --once-for tue", "echo began; "+wait)
	running.Lines(1)

	const archive = `archive +unfinished +\S+Z +tue +b +\d+ +\S+Z\n`
	const finished = `SUCCESS\n- +succeeded +\S+Z +\S+T00:00:00Z +a +\d+ +\S+Z\n` + archive + `mail +started .* -\n`
	for who, want := range map[string]string{
		"operator": finished + `pay +running .* -\n$`,
		"job":      finished + `pay +unfinished .* -\n$`,
		"auditor":  `SUCCESS\n` + archive + `$`,
		"stranger": `^$`,
	} {
		code, out, said := command(t, "", "leases", "orders", as[who], "--endpoints", c.Endpoints(), "--timeout", "2m")
		if !regexp.MustCompile(want).MatchString(out) || (code == exitDone) == (who == "stranger") {
			t.Errorf("%s: exit %d:\n%s%s", who, code, out, said)
		}
	}
	open()
	running.WantExit(0)
}

func TestLeasesShowsTheLastRunOfAForgottenLease(t *testing.T) {
	t.Parallel()
	record := []byte(`{"runs":[{"value":"mon","started":"2026-01-05T04:00:00.5+01:00","holder":"a","token":7,"state":"done"}]}`)
	n := newFakeNode(t, map[string]http.HandlerFunc{
		"GET /v1/leases": jsonAnswer(wire.Leases{Leases: []wire.Lease{}}),
		"GET /v1/kv":     jsonAnswer(map[string]any{"keys": []keyDocument{{Key: "db/once", Lease: "db", Value: &record}}}),
	})
	out, said := exitsWith(t, exitDone, "", "leases", "db", "-o", "json", "--endpoints", n.URL, "--timeout", "2m")
	if said != "" || !strings.Contains(out, `"leases": []`) || !strings.Contains(out, `"last_success": "2026-01-05T03:00:00Z"`) {
		t.Errorf("got %s%s", said, out)
	}
}
