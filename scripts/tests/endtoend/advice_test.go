package endtoend

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/testtools"
)

// The node does what a command asks, and its answers are lost. Who does as the message
// says, in another process, has it done once and learns the outcome.
func TestP11_TheAdviceOnAnUnknownOutcomeWorks(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	target, err := url.Parse(c.Nodes[0].URL())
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
	program := testtools.Program(t)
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
	token := c.API.Acquire("mine", 1e12)
	for _, tt := range []struct{ command, want string }{
		{"acquire free --ttl 1h -o token", ""},
		{"acquire labelled --ttl 1h --holder \"it's me\" -o json", `"holder": "it's me"`},
		{"renew mine --token " + fmt.Sprint(token), "mine"},
		{"kv put k 'a value' --token " + fmt.Sprint(token), "k "},
		{"kv fence other --token " + fmt.Sprint(token), "other"},
		{"kv move k --open --token " + fmt.Sprint(token), "(open)"},
		{"kv delete k --token " + fmt.Sprint(token), "yes"},
		{"release mine --token " + fmt.Sprint(token), "released"},
	} {
		command := tt.command + " --endpoints " + between.URL
		lost.Store(true)
		code, _, stderr := shell(command)
		refuse.Store(false)
		found := advice.FindStringSubmatch(stderr)
		if code != cli.ExitUnknown || found == nil {
			t.Fatalf("%s: exit %d without advice: %s", tt.command, code, stderr)
		}
		code, stdout, stderr := shell(command + " " + found[1])
		if code != cli.ExitDone || !strings.Contains(stdout, tt.want) {
			t.Errorf("%s, repeated with %q: exit %d: %s%s", tt.command, found[1], code, stdout, stderr)
		}
	}
	if n := onlyEvent(c, "granted", "free").Index; c.Nodes[0].Do("GET", "/v1/leases/free", "").Number("token") != n {
		t.Error("the lease was granted anew")
	}
}
