package main

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
)

// The node does what a command asks, and its answers are lost. Who does as the message
// says, in another process, has it done once and learns the outcome.
func TestP11_TheAdviceOnAnUnknownOutcomeWorks(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 1)
	target, err := url.Parse(c.nodes[0].url)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	var lost, refuse atomic.Bool
	between := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/cluster": // a command that learns the node's own address would go on there
			http.NotFound(w, r)
		case r.Method != http.MethodGet && lost.CompareAndSwap(true, false):
			refuse.Store(true)
			proxy.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		case refuse.Load():
			http.Error(w, "who are you?", http.StatusNotFound) // the command does not go on trying
		default:
			proxy.ServeHTTP(w, r)
		}
	}))
	defer between.Close()
	program := build(t)
	shell := func(command string) (code int, stdout, stderr string) {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", program+" "+command)
		var out, errs bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &errs
		var ended *exec.ExitError
		if err := cmd.Run(); err != nil && !errors.As(err, &ended) {
			t.Fatal(err)
		}
		return cmd.ProcessState.ExitCode(), out.String(), errs.String()
	}
	advice := regexp.MustCompile(`repeat the same command(?: within ten minutes.*\n(.*))?`)
	token := c.mustAcquire("mine", 1e12)
	for _, tt := range []struct{ command, want string }{
		{"acquire free --ttl 1h -o token", ""},
		{"acquire labelled --ttl 1h --holder \"it's me\" -o json", `"holder": "it's me"`},
		{"renew mine --token " + number(token), "mine"},
		{"kv put k 'a value' --token " + number(token), "k "},
		{"kv fence other --token " + number(token), "other"},
		{"kv move k --open --token " + number(token), "(open)"},
		{"kv delete k --token " + number(token), "yes"},
		{"release mine --token " + number(token), "released"},
	} {
		command := tt.command + " --endpoints " + between.URL
		lost.Store(true)
		code, _, stderr := shell(command)
		refuse.Store(false)
		found := advice.FindStringSubmatch(stderr)
		if code != exitUnknown || found == nil {
			t.Fatalf("%s: exit %d without advice: %s", tt.command, code, stderr)
		}
		code, stdout, stderr := shell(command + " " + found[1])
		if code != exitDone || !strings.Contains(stdout, tt.want) {
			t.Errorf("%s, repeated with %q: exit %d: %s%s", tt.command, found[1], code, stdout, stderr)
		}
	}
	if n := c.once("granted", "free").Index; c.get(c.nodes[0], "/v1/leases/free").number("token") != n {
		t.Error("the lease was granted anew")
	}
}
