//go:build conformance && linux

package conformance

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testtools"
)

func (s *scene) readFile(path string) string {
	text, err := os.ReadFile(path)
	s.must(err)
	return string(text)
}

// replaceFile writes beside the file, and renames.
func (s *scene) replaceFile(path, text string) string {
	s.must(errors.Join(os.WriteFile(path+".new", []byte(text), 0o600), os.Rename(path+".new", path)))
	return path
}

func bearing(token string) faultproxy.Match {
	return func(x *exchange) bool { return x.Header.Get("Authorization") == "Bearer "+token }
}

// acceptOnly makes the proxy refuse all other tokens.
func (s *scene) acceptOnly(token string) *fault {
	others := func(x *exchange) bool { return x.Header.Get("Authorization") != "" && !bearing(token)(x) }
	return s.proxy.Inject(others, faultproxy.Refuse(wire.CodeUnauthenticated))
}

func tokenFileIsReread(s *scene) {
	dir := s.TempDir() // as Kubernetes mounts a secret
	path := dir + "/token"
	s.must(errors.Join(os.Mkdir(dir+"/1", 0o700), os.Mkdir(dir+"/2", 0o700), os.Symlink("1", dir+"/..data"), os.Symlink("..data/token", path)))
	s.replaceFile(dir+"/1/token", "\ufeff"+secret+"1\r\n")
	a := s.connect(fields{"auth_token_file": path})
	sends := func(token string) {
		poll.Eventually(s.TB, "the client sends "+token, func() bool {
			a.get(s.name("k")).want("ok")
			return slices.ContainsFunc(s.proxy.Seen(to(s.name("k"))), bearing(token))
		})
	}
	sends(secret + "1")

	s.replaceFile(dir+"/2/token", secret+"2")
	s.must(errors.Join(os.Symlink("2", dir+"/next"), os.Rename(dir+"/next", dir+"/..data")))
	sends(secret + "2")

	before, err := os.Stat(path)
	s.must(err)
	s.must(errors.Join(os.WriteFile(path, []byte(secret+"3"), 0o600), os.Chtimes(path, before.ModTime(), before.ModTime())))
	sends(secret + "3")

	s.replaceFile(path, secret+"4\n")
	sends(secret + "4")
	equal(s, "a token is shown", a.shows(secret), false)
}

func brokenTokenFile(s *scene) {
	path := filepath.Join(s.TempDir(), "token")
	a := s.connect(fields{"auth_token_file": s.replaceFile(path, secret+"-good")})
	lease := a.hold(s.name("job"), time.Hour)
	others := s.acceptOnly(secret + "-good")
	for _, text := range []string{"missing", "", secret + "\r\nX-Other: 1", secret + "\x00é"} {
		if text == "missing" {
			s.must(os.Remove(path))
		} else {
			s.replaceFile(path, text)
		}
		f := s.proxy.Inject(faultproxy.First(to(s.name("k"))), faultproxy.Refuse(wire.CodeUnauthenticated)) // so that it rereads the file
		lease.put(s.name("k"), "v").want("ok")
		f.Landed(s)

		fresh := s.start()
		message := fresh.send("connect", fields{"endpoints": s.endpoints(), "auth_token_file": path}, impatient()).want("failed").Message
		equal(s, "the error at the start names the file: "+message, strings.Contains(message, path), true)
		equal(s, "a token is shown", fresh.shows(secret), false)
	}
	equal(s, "requests with a broken token", len(others.Hits()), 0)

	s.replaceFile(path, secret) // half written, which only a node can tell
	poll.Eventually(s.TB, "the client tries half a token", func() bool {
		lease.put(s.name("k"), "v").want("ok")
		return slices.ContainsFunc(others.Hits(), faultproxy.Changes)
	})
	lease.finish()
	equal(s, "a token is shown", a.shows(secret), false)
	s.start().send("connect", fields{"endpoints": s.endpoints(), "auth_token_file": path, "auth_token": secret}, impatient()).want("failed")
}

func refusedTokenIsRetried(s *scene) {
	path := s.replaceFile(filepath.Join(s.TempDir(), "token"), "old")
	lease := s.connect(fields{"auth_token_file": path}).hold(s.name("job"), time.Hour)
	quick := s.connect(fields{"auth_token_file": path}, impatient())
	s.until("an impatient client is answered", func() bool { return quick.get(s.name("k")).result().is("ok") })
	s.acceptOnly("new")
	s.until("its patience ends with the 401", func() bool {
		get := quick.get(s.name("k"))
		if get.result().is("unavailable") { // its last attempt has timed out
			return false
		}
		get.want("refused unauthenticated")
		return true
	})
	s.connect(fields{"auth_token_file": path}).get(s.name("never")).want("refused unauthenticated")
	equal(s, "a token that never worked is retried", len(s.proxy.Seen(to(s.name("never")))) > tries, false)

	put := lease.put(s.name("late"), "v")
	poll.Eventually(s.TB, "the write is retried", func() bool { put.running(); return len(s.proxy.Seen(to(s.name("late")))) > 3 })
	s.replaceFile(path, "new")
	put.want("ok")
	attempts := s.proxy.Seen(to(s.name("late")))
	for _, x := range attempts {
		equal(s, "the key of a retry", x.Key(), attempts[0].Key())
	}
	lease.finish()
}

func waitMovesToTheNewToken(s *scene) {
	name, path := s.name("job"), s.replaceFile(filepath.Join(s.TempDir(), "token"), "old")
	blocker := s.take(name)
	wait := s.connect(fields{"auth_token_file": path}).ask(name, time.Hour, forever)
	place := s.queue(name, 1)[0]
	s.replaceFile(path, "new")
	poll.Within(s.timed(), 15*time.Second, "only requests with the new token wait", func() bool { // sooner than C9 would repeat the wait
		open := slices.DeleteFunc(s.proxy.Seen(acquires), func(x *exchange) bool { return x.Closed() })
		return len(open) > 0 && !slices.ContainsFunc(open, bearing("old"))
	})
	equal(s, "the place", s.queue(name, 1)[0], place)
	s.release(name, blocker)
	wait.token()
	wait.finish()
}

func removedCA(s *scene) {
	ca, dir := testca.New(s), s.TempDir()
	cert, err := tls.LoadX509KeyPair(ca.Issue(dir, "node", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1"))
	s.must(err)
	s.useTLSProxy(&tls.Config{Certificates: []tls.Certificate{cert}})
	path, from := ca.Write(dir), s.index()
	right, other := s.readFile(path), s.readFile(testca.New(s).Write(s.TempDir()))
	settings := fields{"endpoints": s.endpoints(), "tls_ca": path}
	token := s.replaceFile(dir+"/token", "1")
	a, quick := s.connect(settings, fields{"auth_token_file": token}), s.connect(settings, impatient())
	watch := a.send("watch", fields{"prefix": s.name(""), "from": from})
	lease := s.take(s.name("job"))
	watch.event("seen")

	s.replaceFile(path, other+right[:100])
	for _, next := range []string{"2", "3"} { // a new token shows that the files were reread
		s.replaceFile(token, next)
		poll.Eventually(s.TB, "a bundle that is cut off is not used", func() bool {
			a.get(s.name("k")).want("ok")
			return len(s.proxy.Seen(bearing(next))) > 0
		})
	}

	quick.get(s.name("k")).result() // leaves a connection open
	s.replaceFile(path, other)
	poll.Eventually(s.TB, "the removed CA is not trusted", func() bool {
		return strings.Contains(strings.ToLower(quick.get(s.name("k")).result().Message), "certificate")
	})
	poll.Eventually(s.TB, "the watch leaves the connection that the removed CA vouched for", func() bool {
		s.write(lease, "k")
		time.Sleep(200 * time.Millisecond)
		return !slices.ContainsFunc(s.proxy.Seen(watches), func(x *exchange) bool { return !x.Closed() })
	})
	s.replaceFile(path, "\ufeff"+strings.ReplaceAll(right+other, "\n", "\r\n"))
	s.write(lease, "last")
	s.sawAll(watch, from)
}

// rotation is a cluster that demands client certificates and tokens, and the files of a client.
type rotation struct {
	*scene
	*nodes.TestCluster
	dir string
}

func (r rotation) auth(args ...string) string {
	out, err := exec.Command(testtools.Program(r.scene), append([]string{"auth", "--auth-file", r.AuthFile}, args...)...).Output()
	r.must(err)
	return string(out)
}

// use gives the nodes, which are down, and the suite certificates from this CA, and no other CA.
func (r rotation) use(ca *testca.CA) {
	from, to := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	trusted := r.readFile(ca.Write(r.scene.TempDir()))
	r.replaceFile(r.CAFile, trusted)
	r.replaceFile(r.dir+"/clients.crt", trusted)
	for _, n := range r.Nodes {
		ca.Issue(r.Dir, "api-"+n.Name, from, to, "127.0.0.1", "localhost")
	}
	pair, err := tls.LoadX509KeyPair(ca.Issue(r.dir, "suite", from, to))
	r.must(err)
	r.TLS.Certificates, r.TLS.RootCAs = []tls.Certificate{pair}, x509.NewCertPool()
	r.TLS.RootCAs.AppendCertsFromPEM([]byte(trusted))
	observer, err := client.New(r.URLs(), client.WithTLS(r.TLS.Clone()), client.WithBearerToken(r.Token), client.WithConnectTimeout(patience))
	r.must(err)
	r.scene.Cleanup(func() { observer.Close() })
	r.observer = observer
}

func everythingRotates(s *scene) {
	r, old, next := rotation{s, s.secured(), s.TempDir()}, testca.New(s), testca.New(s)
	from, to := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	for _, n := range r.Nodes {
		n.Flags = append(n.Flags, "--tls-client-ca", r.dir+"/clients.crt")
	}
	r.use(old)
	both := s.readFile(r.CAFile) + s.readFile(next.Write(s.TempDir()))
	s.replaceFile(r.dir+"/clients.crt", both)
	token := s.replaceFile(r.dir+"/token", r.auth(append([]string{"add", "worker"}, s.permissions()...)...))
	r.StartAll()
	ca := old.Write(r.dir)
	cert, key := old.Issue(r.dir, "worker", from, to)
	a := s.connect(fields{"endpoints": strings.Join(r.URLs(), ","), "auth_token_file": token, "tls_ca": ca, "tls_cert": cert, "tls_key": key})
	start, blocker := s.index(), s.take(s.name("next"))
	watch := a.send("watch", fields{"prefix": s.name(""), "from": start})
	lease, wait := a.hold(s.name("job"), patience), a.ask(s.name("next"), time.Hour, forever)
	s.queue(s.name("next"), 1)

	// The nodes drop the old token before the file has the new one, and so end the wait.
	newToken := r.auth("rotate", "worker", "--keep-old=0s")
	s.queue(s.name("next"), 0)
	s.replaceFile(token, newToken)
	s.queue(s.name("next"), 1)

	s.replaceFile(ca, both)
	newCert, newKey := next.Issue(s.TempDir(), "worker", from, to)
	s.replaceFile(cert, s.readFile(newCert))
	for until := time.Now().Add(2 * time.Second); time.Now().Before(until); time.Sleep(100 * time.Millisecond) {
		lease.put(s.name("k"), "the key is still the old one").want("ok")
	}
	s.replaceFile(key, s.readFile(newKey))

	r.Terminate(r.Nodes...)
	r.use(next)
	r.StartAll()
	next.Write(r.dir)
	for e, err := range s.observer.Watch(s.ctx(), client.Watch{Prefix: s.name("job"), Renewals: true}) {
		if s.must(err); e.Kind == wire.EventRenewed {
			break
		}
	}
	lease.put(s.name("k"), "v").want("ok")
	s.release(s.name("next"), blocker)
	wait.token()
	wait.finish()
	lease.finish()
	s.sawAll(watch, start)
	equal(s, "the token is shown", a.shows(strings.TrimSpace(newToken)), false)
}
