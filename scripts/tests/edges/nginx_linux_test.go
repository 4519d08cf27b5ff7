//go:build suite

package edges

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/testkit/tfcli"
)

// startNginx runs nginx with one site on port 80. It returns a function that reads one of its logs.
func startNginx(t *testing.T, site string) (log func(name string) string) {
	t.Helper()
	return testtools.Nginx(t, site, "http://127.0.0.1/fencepost/livez")
}

// enterWithNginx is enterNetwork for a parallel test that needs nginx and these programs.
func enterWithNginx(t *testing.T, programs ...string) *privateNetwork {
	t.Helper()
	t.Parallel()
	testtools.Need(t, append(programs, "nginx")...)
	return enterNetwork(t)
}

// runAs runs fencepost with an endpoint and a token.
func runAs(k caller, args ...string) string {
	k.c.T.Helper()
	cmd := exec.Command(k.c.Program, args...)
	cmd.Env = append(os.Environ(), "FENCEPOST_ENDPOINTS="+k.url, "FENCEPOST_AUTH_TOKEN="+k.token)
	out, err := cmd.CombinedOutput()
	if err != nil {
		k.c.T.Fatalf("%q: %v: %s", args, err, out)
	}
	return string(out)
}

func TestEdgeProxyTheShippedNginxServesEverything(t *testing.T) {
	testtools.Terraform(t)
	net := enterWithNginx(t)
	if net == nil {
		return
	}
	c, workerToken, opsToken := startGuarded(net)
	net.Name("locks.example.com", "127.0.0.1")
	shipped := testtools.ShippedNginxSite(t, c.Nodes[0].HTTP, c.Nodes[1].HTTP, c.Nodes[2].HTTP)
	// Nothing but the sub-path leads to the nodes there.
	shared := strings.NewReplacer("listen 80;", "listen 81;", "location / {", "location / { return 404; }\n location /fencepost/ {")
	noUpgrade := "\nserver { listen 82; location / { proxy_pass http://fencepost; } }\n"
	log := startNginx(t, shipped+shared.Replace(shipped[strings.Index(shipped, "\nserver {"):])+noUpgrade)
	if n := runBusyClient(caller{c, "http://127.0.0.1:82", workerToken}, 100); n != 0 {
		t.Errorf("%d operations went on a stream, through a proxy that drops the upgrade", n)
	}
	if !strings.Contains(log("access"), `/v1/stream HTTP/1.1" 400`) {
		t.Error("no upgrade was refused")
	}
	for _, base := range []string{"http://127.0.0.1", "http://127.0.0.1:81/fencepost"} {
		writes := 20
		poll.Eventually(t, "a stream passes "+base, func() bool {
			writes++ // so that nginx's turns don't always bring a follower
			return runBusyClient(caller{c, base, workerToken}, writes) > 0
		})
	}
	for i, base := range []string{"http://locks.example.com", "http://locks.example.com:81/fencepost"} {
		t.Log(base)
		name := fmt.Sprint("round", i)
		worker, ops := caller{c, base, workerToken}, caller{c, base, opsToken}
		checkEveryCall(worker, ops, name)
		checkOddNames(worker, "jobs/"+name)
		checkLargeState(worker)

		backup := filepath.Join(t.TempDir(), "backup.fp")
		runAs(ops, "snapshot", "save", backup)
		token := worker.want(200, "POST", "/v1/leases/jobs/late-"+name+"/acquire", `{"holder":"h","ttl_ms":600000}`).Number("token")
		worker.want(200, "PUT", "/v1/kv/jobs/late-"+name, "after the backup", "Fencing-Token", fmt.Sprint(token))
		runAs(ops, "snapshot", "restore", backup, "--yes")
		worker.want(404, "GET", "/v1/kv/jobs/late-"+name, "")
	}
	if errors := log("error"); strings.Contains(errors, "timed out") || strings.Contains(errors, "temporary file") {
		t.Errorf("nginx has logged:\n%s", errors)
	}
}

// runBusyClient has a new Go client make so many writes at once, and read them back.
// It returns how many operations the nodes have got on streams meanwhile.
func runBusyClient(k caller, writes int) int {
	t := k.c.T
	t.Helper()
	streamed := func() (sum int) {
		for _, node := range k.c.Nodes {
			metrics := caller{k.c, node.URL(), k.token}.want(200, "GET", "/metrics", "").Raw
			_, value, _ := strings.Cut(string(metrics), "\nfencepost_stream_operations_total ")
			var n int
			if _, err := fmt.Sscan(value, &n); err != nil {
				t.Fatalf("the metric of streams: %v", err)
			}
			sum += n
		}
		return sum
	}
	before, name := streamed(), "jobs/"+rand.Text()
	api, err := client.New([]string{k.url}, client.WithBearerToken(k.token))
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	lease, err := api.Grant(t.Context(), name, client.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for i := range writes {
		all.Go(func() {
			key := fmt.Sprint(name, "/", i)
			if _, err := api.Put(t.Context(), key, []byte(key), client.Write{Token: lease.Token}); err != nil {
				t.Error(err)
			} else if got, err := api.Get(t.Context(), key); err != nil || string(got.Value) != key {
				t.Errorf("%s: got %+v, %v", key, got, err)
			}
		})
	}
	all.Wait()
	return streamed() - before
}

// checkOddNames checks that names reach the nodes as they were sent.
func checkOddNames(k caller, prefix string) {
	t := k.c.T
	t.Helper()
	for _, invalid := range []string{"a//b", "a/./b", "a/../b", "a%2F%2Fb"} { // normalized, they would be other names
		k.want(400, "POST", "/v1/leases/"+prefix+"/"+invalid+"/acquire", `{"holder":"h"}`)
	}
	for _, odd := range []string{"a..b", "a b+c", "100%", "%2F", "a?b#c&d;e", "größe/日本", `"$uri\`, "a/.once", "v1/snapshot/restore", "fencepost/x"} {
		name := prefix + "/" + odd
		for _, path := range []string{url.PathEscape(name), strings.ReplaceAll(url.PathEscape(name), "%2F", "/")} {
			lease := k.want(200, "POST", "/v1/leases/"+path+"/acquire", `{"holder":"h","ttl_ms":600000}`)
			html := strings.Repeat("<p>"+name, 50) // which Debian's nginx would compress
			put := k.want(200, "PUT", "/v1/kv/"+path, html, "Fencing-Token", fmt.Sprint(lease.Number("token")), "Content-Type", "text/html")
			got := k.want(200, "GET", "/v1/kv/"+path, "")
			if lease.Text("name") != name || put.Text("key") != name || string(got.Raw) != html || got.Header.Get("Etag") != fmt.Sprintf(`"%d"`, put.Number("version")) {
				t.Errorf("%s: acquired %s, put %s, ETag %s", path, lease, put, got.Header.Get("Etag"))
			}
			k.want(200, "POST", "/v1/leases/"+path+"/release", fmt.Sprintf(`{"token":%d}`, lease.Number("token")))
		}
	}
}

// checkLargeState applies a state that is larger than nginx's default limit for bodies.
func checkLargeState(k caller) {
	t := k.c.T
	t.Helper()
	w := tfcli.New(t, strings.Replace(k.url, "://", "://terraform:"+k.token+"@", 1), "1h")
	large := "output \"large\" {\n value = format(\"%02000000d\", 0)\n sensitive = true\n}\n"
	if err := os.WriteFile(filepath.Join(w.Dir, "large.tf"), []byte(large), 0o600); err != nil {
		t.Fatal(err)
	}
	id := tfcli.Created.FindStringSubmatch(w.Apply())
	if state := k.want(200, "GET", "/tf/net", "").Raw; id == nil || len(state) < 2_000_000 || !strings.Contains(string(state), id[1]) {
		t.Errorf("the state has %d bytes, and should have resource %q", len(state), id)
	}
	if got := k.want(200, "GET", "/v1/leases/tf/net", ""); got.Body["held"] != false {
		t.Errorf("the lock stays: %s", got)
	}
	w.With("TF_HTTP_UNLOCK_METHOD=DELETE").Fails("code 405", "force-unlock", "-force", "any")
	k.want(200, "GET", "/tf/net", "")
}

// startNodesThatDropOneRequest starts three servers that count requests other than probes. They
// close the connection, without an answer, at the request that makes the count 1.
func startNodesThatDropOneRequest(t *testing.T) (addresses []string, requests *atomic.Int32) {
	requests = new(atomic.Int32)
	for range 3 {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			if r.URL.Path != "/livez" && r.URL.Path != "/readyz" && requests.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
		}))
		t.Cleanup(node.Close)
		addresses = append(addresses, node.Listener.Addr().String())
	}
	return addresses, requests
}

// A node's 503 means "not applied". It must not be the answer to a request that another node got first.
func TestEdgeProxyTheShippedNginxRepeatsNoWrite(t *testing.T) {
	if enterWithNginx(t) == nil {
		return
	}
	addresses, got := startNodesThatDropOneRequest(t)
	startNginx(t, strings.ReplaceAll(testtools.ShippedNginxSite(t, addresses...), "fail_timeout=2s", "max_fails=0"))
	for method, want := range map[string]int{"GET": 200, "PUT": 502, "DELETE": 502, "POST": 502} {
		got.Store(0)
		if a := nodes.Send(method, "http://127.0.0.1/fencepost/v1/kv/k", "v"); a.Status != want {
			t.Errorf("%s: got %d after %d attempts, want %d", method, a.Status, got.Load(), want)
		}
	}
}

// nginx gives up on a node that is silent for 60 s, and takes it for dead.
func TestEdgeProxyWaitersOutlastADefaultNginx(t *testing.T) {
	net := enterWithNginx(t, "python3")
	if net == nil {
		return
	}
	c := net.cluster(3, nodes.StableFlags()...)
	log := startNginx(t, fmt.Sprintf("upstream nodes { server %s; server %s; server %s; }\nserver { listen 80; location / { proxy_pass http://nodes; } }\n",
		c.Nodes[0].HTTP, c.Nodes[1].HTTP, c.Nodes[2].HTTP))
	net.Filter(markedPackets+" tcp dport "+apiPort, "drop") // clients reach only the proxy
	lock, python := markPackets(net, c.Program), markPackets(net, "python3")
	dir := t.TempDir()
	start := func(program string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), program, args...)
		library, _ := filepath.Abs("../../../client/python")
		cmd.Dir, cmd.Stderr = dir, os.Stderr
		cmd.Env = append(os.Environ(), "FENCEPOST_ENDPOINTS=http://127.0.0.1", "PYTHONPATH="+library, "PYTHONDONTWRITEBYTECODE=1")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	lease := func(name string) nodes.Reply { return c.Nodes[0].Do("GET", "/v1/leases/"+name, "") }
	sees := caller{c: c, url: "http://127.0.0.1"}.watch("quiet")
	token := c.API.Acquire("busy", time.Hour)

	var clients []*exec.Cmd
	var order []string
	for i := range 7 {
		order = append(order, fmt.Sprint(i))
		if i == 1 {
			clients = append(clients, start(python, "-c", "import fencepost, math\nwith fencepost.Lease('busy', ttl=60, wait=math.inf), open('order', 'a') as f: print(1, file=f)"))
		} else {
			clients = append(clients, start(lock, "lock", "busy", "--ttl", "1m", "--wait", "forever", "--", "sh", "-c", fmt.Sprintf("echo %d >> order", i)))
		}
		poll.Eventually(t, "the next one waits", func() bool { return lease("busy").Number("queue_length") == uint64(i+1) })
	}
	queued := time.Now()
	clients = append(clients,
		start(lock, "lock", "go-holder", "--ttl", "15s", "--", "sh", "-c", "for i in $(seq 300); do test -e done && break; sleep 1; done"),
		start(python, "-c", "import fencepost, os, time\nwith fencepost.Lease('python-holder', ttl=15) as l:\n while not os.path.exists('done'): time.sleep(1); l.check()"))
	poll.Eventually(t, "both hold", func() bool {
		return lease("go-holder").Body["held"] == true && lease("python-holder").Body["held"] == true
	})

	time.Sleep(time.Until(queued.Add(63 * time.Second))) // longer only makes the test harder
	c.API.Acquire("quiet", time.Minute)
	if !sees(`"quiet"`) {
		t.Error("a quiet watch was cut off")
	}
	c.API.Release("busy", token)
	if err := os.WriteFile(filepath.Join(dir, "done"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, cmd := range clients {
		if err := cmd.Wait(); err != nil {
			t.Errorf("%q: %v", cmd.Args, err)
		}
	}
	if ran, _ := os.ReadFile(filepath.Join(dir, "order")); !slices.Equal(strings.Fields(string(ran)), order) {
		t.Errorf("ran in the order %q", ran)
	}
	if waits := strings.Count(log("access"), "/v1/leases/busy/acquire"); waits < 3*len(order) {
		t.Errorf("nginx has seen %d requests of %d waiters", waits, len(order))
	}
	if errors := log("error"); strings.Contains(errors, "upstream") {
		t.Errorf("nginx has logged:\n%s", errors)
	}
}
