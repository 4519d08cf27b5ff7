package endtoend

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/client"
	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/cluster/transport"
	"fencepost/httpapi"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// All credentials and all nodes are replaced, by the commands in the manual, while 20 holders
// and two standbys run. Nobody loses a lease or a place in the queue.
func TestEveryCredentialAndNodeIsReplacedWhileJobsRun(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a minute")
	}
	t.Parallel()
	o := newOperator(t)
	o.setUp()
	j := startJobs(o)
	old := t.TempDir()
	o.sh(o.file(""), `cp -p nodes/n1/* payroll.token "$OLD"`, "OLD="+old)

	section := func(page, name string) []string { return consoleLines(t, "docs/operations/"+page, name) }
	token := section("security.md", "A token")
	finish := slices.IndexFunc(token, func(line string) bool { return strings.Contains(line, "--finish") })
	o.follow(token[:finish]...) // the jobs have until the end to take up the new token
	o.follow(section("security.md", "The node secret")...)
	o.follow(section("tls.md", "Replace certificates")...)
	o.follow(section("tls.md", "Replace the CA")...)
	j.awaitRenewals()
	o.follow(token[finish:]...)
	checkRefused(o, old) // by nodes that were never restarted

	for i := 1; i <= 3; i++ {
		names := strings.NewReplacer("n1", fmt.Sprint("n", i), "n4", fmt.Sprint("n", i+3), "10.0.0.1", fmt.Sprint("10.0.0.", i), "10.0.0.4", fmt.Sprint("10.0.0.", i+3))
		o.follow(strings.Split(names.Replace(strings.Join(section("members.md", "Replace a node"), "\n")), "\n")...)
		j.awaitRenewals()
	}
	o.awaitVoters()
	if got := o.members(); !slices.Equal(got, []string{"n4", "n5", "n6"}) {
		t.Fatalf("the members are %v", got)
	}
	checkRefused(o, old)
	j.finish()
}

// jobs hold the leases payroll/0 to payroll/19. Two standbys wait for the first.
type jobs struct {
	*operator
	commands []*cli.Lock     // 'fencepost lock'; the last is the first standby
	leases   []*client.Lease // of a Go client each
	standby  chan error      // the second, a Go client, has got the lease
	first    map[string]wire.Lease
}

const (
	holders     = 20
	lockHolders = 5
	jobTTL      = 36 * time.Second
)

func startJobs(o *operator) *jobs {
	t, j := o.t, &jobs{operator: o, standby: make(chan error, 1)}
	token, ca := filepath.Join(o.jobs, "payroll.token"), filepath.Join(o.jobs, "api-ca.crt")
	urls := o.urls()
	// The command waits for finish to send it the endpoints, and then writes with its fencing token.
	lock := func(name, holder string) {
		o.sh(o.jobs, "mkfifo "+holder)
		j.commands = append(j.commands, cli.StartLock(t, o.bin, os.Environ(), name, "--holder", holder, "--ttl", jobTTL.String(), "--wait", "forever", "--timeout", "2m",
			"--endpoints", strings.Join(urls, ","), "--auth-token-file", token, "--tls-ca", ca,
			"--", "sh", "-c", `read line < "$1" && exec "$0" kv put "salary/$2" done --guard held --timeout 2m --endpoints "$line"`,
			o.bin, filepath.Join(o.jobs, holder), holder))
	}
	acquire := func(name string, more ...client.AcquireOption) (*client.Lease, error) {
		c, err := client.New(urls, client.WithBearerTokenFile(token), client.WithTLSFiles(ca, "", ""))
		if err != nil {
			return nil, err
		}
		context.AfterFunc(t.Context(), func() { c.Close() })
		return c.Acquire(t.Context(), name, append(more, client.TTL(jobTTL))...)
	}
	for i := range holders {
		if name := fmt.Sprint("payroll/", i); i < lockHolders {
			lock(name, fmt.Sprint("job", i))
		} else if l, err := acquire(name); err != nil {
			t.Fatal(err)
		} else {
			j.leases = append(j.leases, l)
		}
	}
	poll.Eventually(t, "all hold their leases", func() bool { return len(j.look()) == holders })
	lock("payroll/0", "standby")
	poll.Eventually(t, "the first standby waits", func() bool { return len(j.look()["payroll/0"].Waiters) == 1 })
	go func() {
		_, err := acquire("payroll/0", client.Wait(client.Forever))
		j.standby <- err
	}()
	poll.Eventually(t, "the second standby waits", func() bool { j.first = j.look(); return len(j.first["payroll/0"].Waiters) == 2 })
	return j
}

// look returns the leases that are held, as the admin sees them.
func (j *jobs) look() map[string]wire.Lease {
	j.t.Helper()
	c, err := client.New(j.urls(), client.WithBearerTokenFile(j.file("admin/token")), client.WithTLSFiles(j.file("admin/api-ca.crt"), "", ""))
	if err != nil {
		j.t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(j.t.Context(), time.Minute)
	defer cancel()
	list, err := c.ListLeases(ctx, client.Page{})
	if err != nil {
		j.t.Fatal(err)
	}
	held := map[string]wire.Lease{}
	for _, l := range list.Leases {
		if l.QueueLength > 0 {
			withWaiters, err := c.GetLease(ctx, l.Name)
			if err != nil {
				j.t.Fatal(err)
			}
			l = *withWaiters
		}
		if l.Held {
			held[l.Name] = l
		}
	}
	return held
}

// awaitRenewals waits until each holder has renewed its first lease once more, and checks that the
// standbys have their places. After checkRefused, that takes the new credentials.
func (j *jobs) awaitRenewals() {
	j.t.Helper()
	before := j.look()
	poll.Eventually(j.t, "all holders renew", func() bool {
		now, renewed := j.look(), 0
		for name, first := range j.first {
			if now[name].Token != first.Token {
				j.t.Fatalf("%s was held with token %d, and is now %+v", name, first.Token, now[name])
			}
			if !slices.EqualFunc(now[name].Waiters, first.Waiters, func(a, b wire.Waiter) bool { return a.Ticket == b.Ticket }) {
				j.t.Fatalf("the waiters of %s were %+v, and are now %+v", name, first.Waiters, now[name].Waiters)
			}
			if now[name].Renewals > before[name].Renewals {
				renewed++
			}
		}
		return renewed == holders
	})
}

// finish has all holders write and release, and the standbys follow in their order.
func (j *jobs) finish() {
	t := j.t
	t.Helper()
	for _, l := range j.leases {
		_, err := l.Txn(t.Context(), client.Held, wire.TxnOp{Op: wire.OpPut, Key: "salary/" + l.Name(), ValueBase64: new("")})
		if err != nil || l.Err() != nil {
			t.Errorf("%s: writing: %v; the lease: %v", l.Name(), err, l.Err())
		}
	}
	for i, l := range j.commands {
		holder := fmt.Sprint("job", i)
		if i == lockHolders {
			holder = "standby"
			poll.Eventually(t, "the first standby has the lease", func() bool { return j.look()["payroll/0"].Holder == holder })
		}
		fifo, err := os.OpenFile(filepath.Join(j.jobs, holder), os.O_RDWR, 0) // doesn't wait for a reader
		if err != nil {
			t.Fatal(err)
		}
		defer fifo.Close()
		fmt.Fprintln(fifo, strings.Join(j.urls(), ","))
		select {
		case <-l.Done:
		case <-time.After(3 * time.Minute):
			t.Fatalf("%s does not end", holder)
		}
		if code := l.Cmd.ProcessState.ExitCode(); code != 0 {
			t.Errorf("%s ended with %d: %s", holder, code, l.Stderr)
		}
	}
	poll.Eventually(t, "the second standby has the lease", func() bool { return len(j.standby) > 0 })
	if err := <-j.standby; err != nil {
		t.Error(err)
	}
}

// awaitCertificates waits until each node shows its folder's certificate on both ports.
func awaitCertificates(o *operator) {
	o.t.Helper()
	for _, name := range o.members() {
		for use, address := range map[string]string{"api": o.api(name), "raft": o.raft(name)} {
			at := o.file("nodes/" + name + "/" + use)
			text, _ := os.ReadFile(at + ".crt")
			want, _ := pem.Decode(text)
			source := openCertificates(o.t, certs.Files{Cert: at + ".crt", Key: at + ".key", CA: at + "-ca.crt"})
			poll.Eventually(o.t, name+" shows its new certificate for "+use, func() bool {
				c, err := tls.Dial("tcp", address, source.ClientConfig())
				if err != nil {
					return false
				}
				defer c.Close()
				return bytes.Equal(c.ConnectionState().PeerCertificates[0].Raw, want.Bytes)
			})
		}
	}
}

func openCertificates(t *testing.T, f certs.Files) *certs.Source {
	t.Helper()
	s, err := certs.Open(f, certs.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// checkRefused tries each credential in the folder old on each node, with all others current.
// The same request with only current ones must succeed.
func checkRefused(o *operator, old string) {
	t := o.t
	t.Helper()
	current := o.file("nodes/" + o.members()[0])
	permissions := func(folder string) *access.Source {
		s, err := access.Open(folder+"/auth.yaml", hclog.NewNullLogger())
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	bearer := func(folder string) func(*http.Request) {
		token, _ := os.ReadFile(folder + "/payroll.token")
		return func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token))) }
	}
	asNode := func(folder string) func(*http.Request) {
		return func(r *http.Request) { httpapi.SignNode(permissions(folder), r) }
	}
	get := func(url, caFolder string, prove func(*http.Request)) nodes.Reply {
		r, _ := http.NewRequestWithContext(t.Context(), "GET", url, nil)
		prove(r)
		conf := openCertificates(t, certs.Files{Cert: old + "/api.crt", Key: old + "/api.key", CA: caFolder + "/api-ca.crt"}).ClientConfig()
		resp, err := (&http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}}).Do(r)
		if err != nil {
			return nodes.Reply{Err: err}
		}
		return nodes.ReadReply(resp)
	}
	untrusted := func(a nodes.Reply) bool { return a.Err != nil && strings.Contains(a.Err.Error(), "unknown authority") }
	own := fmt.Sprint("127.0.0.1:", testtools.Ports(t, 1)[0])
	for _, name := range o.members() {
		whoami, formation := "https://"+o.api(name)+"/v1/whoami", "https://"+o.api(name)+cluster.PeerStatusPath
		var peer cluster.PeerStatus
		// A message of term 0 is answered, and changes nothing.
		onRaft := func(certFolder, secretFolder string) error {
			// It listens on a new port each time: a child that another test is starting may still hold the last one.
			c, err := transport.Open("127.0.0.1:0", transport.Options{
				ClusterID: peer.ClusterID, Advertise: own, Secret: permissions(secretFolder).Policy().NodeSecret, Timeout: time.Minute, Log: hclog.NewNullLogger(),
				TLS: openCertificates(t, certs.Files{Cert: certFolder + "/raft.crt", Key: certFolder + "/raft.key", CA: current + "/raft-ca.crt"}),
			})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			request := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
			return c.AppendEntries(raft.ServerID(peer.ID), raft.ServerAddress(o.raft(name)), request, new(raft.AppendEntriesResponse))
		}
		fails := func(err error, why string) bool { return err != nil && strings.Contains(err.Error(), why) }
		for _, check := range []struct {
			what string
			ok   func() bool
		}{
			{"takes the new token", func() bool { return get(whoami, current, bearer(o.jobs)).Status == 200 }},
			{"refuses the old token", func() bool { return get(whoami, current, bearer(old)).Status == 401 }},
			{"takes the new secret on the API", func() bool {
				a := get(formation, current, asNode(current))
				return a.Status == 200 && json.Unmarshal(a.Raw, &peer) == nil
			}},
			{"refuses the old secret on the API", func() bool { return get(formation, current, asNode(old)).Status == 401 }},
			{"gives an old certificate no access to the API", func() bool { return get(whoami, current, func(*http.Request) {}).Status == 401 }},
			{"has no certificate of the old CA", func() bool { return untrusted(get(whoami, old, bearer(o.jobs))) }},
			{"takes the new certificate and secret on Raft", func() bool { return onRaft(current, current) == nil }},
			{"refuses the old secret on Raft", func() bool { return fails(onRaft(current, old), "secret") }},
			{"refuses the old certificate on Raft", func() bool {
				return onRaft(old, current) != nil && strings.Contains(o.running[name].Logs(), "unknown authority")
			}},
		} {
			poll.Eventually(t, name+" "+check.what, check.ok)
		}
	}

	// Neither jobs nor nodes trust an API with the old certificate.
	pair, err := tls.LoadX509KeyPair(old+"/api.crt", old+"/api.key")
	if err != nil {
		t.Fatal(err)
	}
	former := httptest.NewUnstartedServer(http.NotFoundHandler())
	former.TLS, former.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{pair}}, log.New(io.Discard, "", 0)
	former.StartTLS()
	defer former.Close()
	if a := get(former.URL, old, func(*http.Request) {}); a.Status != 404 {
		t.Errorf("with the old CA: %s", a)
	}
	for _, folder := range []string{o.jobs, filepath.Join(o.home, o.members()[0], "etc/fencepost")} {
		if a := get(former.URL, folder, func(*http.Request) {}); !untrusted(a) {
			t.Errorf("%s trusts the old certificate: %s", folder, a)
		}
	}
}
