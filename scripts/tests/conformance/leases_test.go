//go:build conformance && linux

package conformance

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

const (
	// shortTTL is for a lease that the case lets run out, and longTTL for one that has to be renewed.
	shortTTL = 3 * time.Second
	longTTL  = 30 * time.Second
)

// The grant arrives when somebody else has the lease.
func lateGrant(s *scene) {
	a, round := s.connect(), 0
	s.until("the late grant reaches the client", func() bool {
		round++
		name, deliver := s.name(fmt.Sprint("job", round)), make(chan struct{})
		late := s.proxy.Inject(acquires, faultproxy.After(func(x *exchange) {
			select {
			case <-deliver:
				x.Reply(x.Answer())
			case <-x.Context().Done():
				faultproxy.Reset(x)
			}
		}))
		lease := a.ask(name, shortTTL, patience)
		late.Applied(s.timed())
		s.take(name)
		late.Remove()
		close(deliver)
		poll.Eventually(s.TB, "the client gives up, or queues again", func() bool { return len(lease.received()) > 0 || s.lease(name).QueueLength > 0 })
		if got := lease.received(); len(got) > 0 && got[0].Event == "held" {
			s.Fatal("work has started under a lease that somebody else holds")
		}
		lease.running() // it waits again
		lease.about("cancel")
		lease.want("cancelled")
		return slices.ContainsFunc(late.Hits(), func(x *exchange) bool { return x.Status() == http.StatusOK })
	})
}

// The last renewal's answer is slower than the client's margin, and then the client is cut off.
func lateRenewal(s *scene) {
	const ttl = 9 * time.Second
	round, delay := 0, ttl/7
	s.until("a slow renewal reaches the client", func() bool {
		round++
		name := s.name(fmt.Sprint("job", round))
		cut := s.proxy.Inject(renewals, faultproxy.Hang)
		slow := s.proxy.Inject(faultproxy.First(renewals), func(x *exchange) {
			a := x.Ask(x.Context())
			time.Sleep(time.Until(x.Arrived.Add(delay)))
			x.Reply(a)
		})
		lease := s.connect().hold(name, ttl)
		s.take(name)
		lease.about("check").want("lost")
		lease.want("lost")
		slow.Remove()
		cut.Remove()
		delay /= 2 // the client's attempts may be shorter
		return len(slow.Hits()) > 0 && slow.Hits()[0].Status() == http.StatusOK
	})
}

// The wait is longer than the TTL. A client that forgets waited_ms refuses every grant.
func waitIsNotCounted(s *scene) {
	a, round := s.connect(), 0
	s.until("work starts under the grant that ends a long wait", func() bool {
		round++
		name := s.name(fmt.Sprint("job", round))
		token := s.take(name)
		lease := a.ask(name, shortTTL, patience)
		s.queue(name, 1)
		time.Sleep(shortTTL)
		from := s.index()
		s.release(name, token)
		got := lease.next(0)
		lease.about("finish")
		lease.result()
		for _, e := range s.events(from) {
			if e.Kind == "granted" && e.Name == name {
				return got.Token == e.Token
			}
		}
		return false
	})
}

// renewed waits until the client has sent a renewal that succeeds, and shows that it still holds the lease.
func (s *scene) renewed(lease *call) { s.renewedSince(lease, time.Now()) }

func (s *scene) renewedSince(lease *call, since time.Time) {
	poll.Eventually(s.TB, "the lease is renewed", func() bool {
		lease.running()
		return len(s.proxy.Seen(func(x *exchange) bool {
			return renewals(x) && x.Arrived.After(since) && x.Status() == http.StatusOK
		})) > 0
	})
	lease.about("check").want("ok")
}

// stillHolds checks that the cluster and the client agree on the holder. The client is asked last,
// so that a lease which runs out in between doesn't look like two holders.
func (s *scene) stillHolds(lease *call, name string) {
	holder := s.lease(name).Token
	lease.about("check").want("ok")
	equal(s, "the holder's token", holder, lease.token())
}

// The first renewal loses its answer and the second finds no leader. The lease outlives its TTL.
func keptBeyondItsTTL(s *scene) {
	name := s.name("job")
	refused := s.proxy.Inject(faultproxy.First(renewals), faultproxy.Refuse("no_leader"))
	lost := s.proxy.Inject(faultproxy.First(renewals), faultproxy.After(faultproxy.Reset))
	lease := s.connect().hold(name, longTTL)
	for end := time.Now().Add(longTTL); time.Now().Before(end); {
		s.renewed(lease)
	}
	lost.Landed(s.timed())
	refused.Landed(s.timed())
	s.stillHolds(lease, name)
	lease.finish()
}

func twoHungNodes(s *scene) {
	hung := s.proxy.Inject(faultproxy.BadNodes(2, renewals), faultproxy.Hang)
	lease := s.connect().hold(s.name("job"), longTTL)
	s.renewed(lease)
	hung.Landed(s)
	lease.finish()
}

// stayLost checks that the client neither uses nor revives a lease that somebody else holds.
func (s *scene) stayLost(lease *call, name string, successor uint64) {
	key := s.name("k")
	lease.put(key, "late").want("lost")
	lease.about("delete", fields{"key": key}).want("lost")
	lease.about("txn", fields{"ops": []fields{{"op": "delete", "key": key}}}).want("lost")
	lease.want("lost")
	lease.about("check").want("lost")
	if sent := s.proxy.Seen(func(x *exchange) bool { return to(key)(x) || txns(x) }); len(sent) > 0 {
		s.Errorf("%s %s was sent under a lost lease", sent[0].Method, sent[0].URL)
	}
	equal(s, "the holder's token", s.lease(name).Token, successor)
}

func cutOff(s *scene) {
	name := s.name("job")
	cut := s.proxy.Inject(renewals, faultproxy.Hang)
	lease := s.connect().hold(name, 2*shortTTL)
	successor := s.take(name)
	lease.want("lost") // without being asked
	s.stayLost(lease, name, successor)
	equal(s.timed(), "the fault landed", len(cut.Hits()) > 0, true)
}

// When the process goes on, a check, a write and perhaps the answer to a renewal are waiting for it.
func pausedProcess(s *scene) {
	a, name := s.connect(), s.name("job")
	paused := make(chan struct{})
	s.proxy.Inject(renewals, faultproxy.Hang)
	renewal := s.proxy.Inject(faultproxy.First(renewals), func(x *exchange) {
		answer := x.Ask(x.Context())
		select {
		case <-paused:
		case <-x.Context().Done():
		}
		x.Reply(answer)
	})
	lease := a.hold(name, 2*shortTTL)
	poll.Eventually(s.TB, "a renewal is sent", func() bool { return len(renewal.Hits()) > 0 || lease.ended() })
	a.signal(syscall.SIGSTOP)
	close(paused)
	successor := s.take(name)
	check, put := lease.about("check"), lease.put(s.name("k"), "late")
	if len(check.received()) > 0 {
		s.timed().Fatalf("the fault did not land: the adapter is not paused")
	}
	a.signal(syscall.SIGCONT)
	check.want("lost")
	put.want("lost")
	s.stayLost(lease, name, successor)
}

// A client that renews on another thread would keep the lease, so its renewals are cut off.
func blockedEventLoop(s *scene) {
	name, file := s.name("job"), filepath.Join(s.TempDir(), "go on")
	lease := s.connect().hold(name, shortTTL)
	check := lease.about("check", fields{"block_until": file})
	check.event("blocked")
	s.proxy.Inject(renewals, faultproxy.Hang)
	successor := s.take(name)
	check.running()
	s.must(os.WriteFile(file, nil, 0o600))
	check.want("lost")
	s.stayLost(lease, name, successor)
}

// An operator releases the lease. The next renewal tells the client, which must not wait for its deadline.
func endedByTheCluster(s *scene) {
	name := s.name("job")
	lease := s.connect().hold(name, longTTL)
	s.timed().release(name, lease.token())
	successor := s.take(name)
	lease.want("lost")
	// On a slow machine, an answer or two can come too late for their attempts.
	told := s.proxy.Seen(func(x *exchange) bool { return renewals(x) && x.Status() != 0 && x.Status() < 500 })
	if len(told) == 0 || len(told) > 3 {
		s.timed().Errorf("the client gave up after %d answers to renewals, want 1", len(told))
	}
	s.stayLost(lease, name, successor)
}

// A cluster that has started again empty may renew the token for its new holder. Only its id tells that.
func renewedByANewCluster(s *scene) {
	name := s.name("job")
	lease := s.connect().hold(name, 3*shortTTL)
	replaced := s.proxy.Inject(renewals, func(x *exchange) {
		answer := x.Ask(x.Context())
		if answer.Status == http.StatusOK {
			answer.Header.Set(wire.HeaderCluster, "another")
		}
		x.Reply(answer)
	})
	lost := lease.want("lost")
	if !strings.Contains(lost.Message, "replaced") && *adapterFlag == "" {
		s.timed().Fatalf("got %s, want it to name the new cluster", lost)
	}
	replaced.Landed(s)
	if len(s.proxy.Seen(faultproxy.PathEndsWith("/release"))) > 0 {
		s.timed().Fatalf("the client has released a token that may be another holder's")
	}
}

// No renewal is due, so only the release, or a write, can tell the client.
func endedUnnoticed(s *scene) {
	a, name := s.connect(), s.name("job")
	lease := a.hold(name, time.Hour)
	s.release(name, lease.token())
	finish := lease.about("finish")
	if lease.result().is("ok") && time.Since(finish.sent) >= shortestTimeout {
		s.timed().Fatalf("the client has given up the release")
	}
	lease.want("lost")

	lease = a.hold(name, time.Hour)
	s.release(name, lease.token())
	lease.put(s.name("k"), "late").want("lost")
	lease.about("check").want("lost")
	lease.want("lost") // without being asked
}

func releasedAfterTheWork(s *scene) {
	a, name := s.connect(), s.name("job")
	var last uint64
	for _, end := range []struct {
		op, want string
		fail     bool
	}{{"finish", "ok", false}, {"finish", "failed", true}, {"cancel", "cancelled", false}} {
		lease := a.hold(name, time.Hour)
		held := s.lease(name)
		if held.Token != lease.token() || held.Token <= last || held.Holder != "adapter" || held.TTLMS != 3_600_000 {
			s.Fatalf("the client has token %d after %d, and the cluster says %+v", lease.token(), last, held)
		}
		last = held.Token
		lease.about("check").want("ok")
		lease.about(end.op, fields{"fail": end.fail})
		lease.want(end.want)
		s.free(name)
		lease.about("check").want("lost")
		lease.put(s.name("k"), "late").want("lost")
	}
}
