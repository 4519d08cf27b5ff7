package manual

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// startHolder runs the shell holder under the lease "job".
func startHolder(t *testing.T, env []string, ttl time.Duration, stepsAndCommand ...string) *nodes.Process {
	t.Helper()
	testtools.Need(t, "curl", "jq")
	script := checkout.Read(t, "examples/http/holder.sh")
	cmd := exec.Command("sh", append([]string{"-c", script, "holder.sh", "job"}, stepsAndCommand...)...)
	cmd.Env = append(env, "no_proxy=*", fmt.Sprint("TTL_MS=", ttl.Milliseconds()))
	return launch(t, cmd)
}

// nodeBehindProxy starts a node, and returns the environment of a client that uses it through the proxy.
func nodeBehindProxy(t *testing.T) (nodes.API, *faultproxy.Proxy, []string) {
	t.Helper()
	c := testtools.StartNodes(t, 1, nodes.StableFlags()...)
	proxy := faultproxy.New(faultproxy.Config{HideNodes: true, Record: true})
	t.Cleanup(proxy.Down)
	front := &faultproxy.Front{Node: c.Nodes[0].HTTP}
	check(t, proxy.Open(front))
	return c.API, proxy, append(os.Environ(), "no_proxy=*", "FENCEPOST_ENDPOINTS="+front.URL())
}

func awaitFree(t *testing.T, api nodes.API) {
	t.Helper()
	poll.Eventually(t, "the lease is free", func() bool { return api.Do("GET", "/v1/leases/job", "").Body["held"] == false })
}

func TestTheShellHolderOutlastsKilledLeaders(t *testing.T) {
	t.Parallel()
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), TLS: true, Permissions: true, Flags: nodes.StableFlags()})
	secret, err := c.AddPrincipal("job", "--acquire", "job", "--write", "job/")
	check(t, err)
	file := filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(file, []byte(secret+"\n"), 0o600))
	c.StartAll()
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Leader().URL()+","+c.Endpoints(), "FENCEPOST_TLS_CA="+c.CAFile, "FENCEPOST_AUTH_TOKEN_FILE="+file)
	holder := startHolder(t, env, time.Minute, "1000", "sleep", "0.5")
	awaitOutput(t, holder, "finished step 1\n")

	for range 2 {
		leader := c.Leader()
		c.Kill(leader)
		awaitOutput(t, holder, fmt.Sprintf("finished step %d\n", strings.Count(holder.Logs(), "finished")+2))
		c.Restart(leader)
	}
	poll.Eventually(t, "it has renewed", func() bool { return c.API.Do("GET", "/v1/leases/job", "").Number("renewals") > 0 })

	check(t, holder.Signal(syscall.SIGTERM))
	wantExit(t, holder, 1, "interrupted")
}

func TestTheShellHolderRetriesAndReleases(t *testing.T) {
	t.Parallel()
	api, proxy, env := nodeBehindProxy(t)
	grant := proxy.Inject(faultproxy.PathEndsWith("/acquire"), faultproxy.LoseOneSuccess())
	write := proxy.Inject(faultproxy.PathEndsWith("/progress"), faultproxy.LoseOneSuccess())
	wantExit(t, startHolder(t, env, time.Hour, "1", "true"), 0, "finished step 1")
	grant.Applied(t)
	got := api.Do("GET", "/v1/kv/job/progress", "", "Accept", "application/json").Number("version")
	if want := write.Applied(t).Number("version"); got != want {
		t.Errorf("the key has version %d, and the first attempt wrote %d", got, want)
	}
	awaitFree(t, api)

	wantExit(t, startHolder(t, env, time.Hour, "1", "false"), 1, "the work has failed")
	awaitFree(t, api)
}

func TestTheShellHolderCancelsAnUnansweredAcquire(t *testing.T) {
	t.Parallel()
	api, proxy, env := nodeBehindProxy(t)
	lost := proxy.Inject(faultproxy.PathEndsWith("/acquire"), faultproxy.After(faultproxy.Reset))
	holder := startHolder(t, env, time.Hour, "1", "true")
	lost.Applied(t)
	check(t, holder.Signal(syscall.SIGTERM))
	wantExit(t, holder, 1, "interrupted")
	awaitFree(t, api)
}

func TestARefusedShellHolderDoesNothing(t *testing.T) {
	t.Parallel()
	api, proxy, env := nodeBehindProxy(t)
	api.Acquire("job", time.Hour)
	holder := startHolder(t, env, time.Hour, "1", "echo", "at work")
	wantExit(t, holder, 1, "did not get the lease: 409")
	wantOnlyAcquires(t, proxy)
	if strings.Contains(holder.Logs(), "at work") {
		t.Error("the work has run")
	}
}

func TestAShellHolderThatIsCutOffEndsItsWork(t *testing.T) {
	t.Parallel()
	_, proxy, env := nodeBehindProxy(t)
	cut := proxy.Inject(faultproxy.PathEndsWith("/renew"), faultproxy.Hang)
	holder := startHolder(t, env, 20*time.Second, "1", "sh", "-c", "echo pid $$; exec sleep 600")
	wantExit(t, holder, 1, "lost the lease: no answer")
	cut.Landed(t)
	var token, pid int
	_, err := fmt.Sscanf(holder.Logs(), "got the lease with token %d\npid %d", &token, &pid)
	check(t, err)
	cli.WantGone(t, []int{pid})
}

func TestTheShellHolderNamesTheMostTellingCause(t *testing.T) {
	t.Parallel()
	_, proxy, env := nodeBehindProxy(t)
	dead := strings.TrimPrefix(testtools.DeadURL(t), "http://")
	env = append(env, "FENCEPOST_ENDPOINTS="+proxy.Fronts()[0].URL()+",http://user:secret@"+dead)
	proxy.Inject(faultproxy.PathEndsWith("/renew"), faultproxy.Refuse(wire.CodeNoLeader))
	holder := startHolder(t, env, 20*time.Second, "1", "sleep", "600")
	wantExit(t, holder, 1, "lost the lease: 503")
	wantExit(t, holder, 1, "no answer from "+dead)
}

func TestAPausedShellHolderStopsAndItsLateWriteIsRefused(t *testing.T) {
	t.Parallel()
	api, proxy, env := nodeBehindProxy(t)
	delayed := proxy.Inject(faultproxy.PathEndsWith("/progress"), faultproxy.Hang)
	holder := startHolder(t, env, 15*time.Second, "2", "true")
	write := delayed.Landed(t)
	check(t, holder.Signal(syscall.SIGSTOP))
	awaitFree(t, api)
	delayed.Remove()

	if late := write.Ask(t.Context()); late.Status != http.StatusPreconditionFailed {
		t.Errorf("the late write got %d %s", late.Status, late.Body)
	}
	check(t, holder.Resume())
	wantExit(t, holder, 1, "a write was not confirmed")
	nodes.Expect(t, "the key", api.Do("GET", "/v1/kv/job/progress", ""), http.StatusNotFound, "not_found", "")
}

func TestTheShellHolderOutlastsA404OnlyWhereItGotItsLease(t *testing.T) {
	t.Parallel()
	_, proxy, env := nodeBehindProxy(t)
	noRoute := proxy.Inject(faultproxy.PathEndsWith("/progress"), faultproxy.ErrorPage(http.StatusNotFound))
	holder := startHolder(t, env, time.Hour, "1", "true")
	awaitOutput(t, holder, "404 from a proxy")
	noRoute.Remove()
	wantExit(t, holder, 0, "finished step 1")

	proxy.Inject(faultproxy.Everything, faultproxy.ErrorPage(http.StatusNotFound))
	wantExit(t, startHolder(t, env, time.Hour, "1", "true"), 1, "did not get the lease: 404")
}

func TestTheShellHolderUsesTLSForHostAndPortIfAnythingElseDoes(t *testing.T) {
	t.Parallel()
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, TLS: true, Flags: nodes.StableFlags()})
	c.StartAll()
	address := c.Nodes[0].HTTP
	for _, env := range [][]string{
		{"FENCEPOST_ENDPOINTS=" + address, "FENCEPOST_TLS_CA=" + c.CAFile},
		{"FENCEPOST_ENDPOINTS=" + address + ",HTTPS://" + address, "CURL_CA_BUNDLE=" + c.CAFile},
	} {
		wantExit(t, startHolder(t, append(os.Environ(), env...), time.Hour, "1", "true"), 0, "finished step 1")
	}
}

func TestTheShellHolderPassesItsInputOn(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "curl", "jq")
	_, _, env := nodeBehindProxy(t)
	for line, want := range map[string]string{
		`echo rows | sh -c "$0" holder.sh job 1 cat`:                          "rows\nfinished step 1",
		`sh -c "$0" holder.sh job 1 sh -c 'echo a >&3; echo b >&7' 3>&1 7>&1`: "a\nb\nfinished step 1",
		`sh -c "$0" holder.sh job 1 cat <&-`:                                  "finished step 1",
	} {
		cmd := exec.Command("sh", "-c", line, checkout.Read(t, "examples/http/holder.sh"))
		cmd.Env = append(env, "TTL_MS=3600000")
		wantExit(t, launch(t, cmd), 0, want)
	}
}

func TestTheShellHolderUsesTLSToSendAnAuthTokenToAnotherMachine(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	token := filepath.Join(dir, "token")
	check(t, os.WriteFile(token, []byte("s3cret\n"), 0o600))
	// This curl sends nothing. It answers with its own arguments and the status 400, which the script prints.
	check(t, os.WriteFile(filepath.Join(dir, "curl"), []byte("#!/bin/sh\necho \"$* 400\"\n"), 0o700))
	for _, tt := range []struct{ endpoints, tokenFile, want string }{
		{"a:1", "", "http"},
		{"a:1", token, "https"},
		{"localhost:1,a:1", token, "https"},
		{"localhost.example:1", token, "https"},
		{"127.0.0.1.example:1", token, "https"},
		{"127.0.0.01:1", token, "https"},
		{"LocalHost,127.255.0.10:1/path,[::1]:1,,http://a:1", token, "http"},
	} {
		env := []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "FENCEPOST_ENDPOINTS=" + tt.endpoints, "FENCEPOST_AUTH_TOKEN_FILE=" + tt.tokenFile}
		wantExit(t, startHolder(t, env, time.Hour, "1", "true"), 1, "--proto-default "+tt.want+" ")
	}
}
