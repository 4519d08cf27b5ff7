package trunk

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/httpapi/internal/multiplex"
)

func TestP10_EachRequestGetsItsOwnAnswer(t *testing.T) {
	withRig(t, Ordinary, func(t *testing.T, r *rig) {
		r.open(1)
		var requests sync.WaitGroup
		for i := range 500 {
			requests.Go(func() {
				body := fmt.Sprint(i, "\r\n\r\n\x00")
				if got := r.do(t.Context(), "PUT", fmt.Sprintf("/wait/%dms", i*7%100), body); got.body != body {
					t.Errorf("sent %q, got %+v", body, got)
				}
			})
		}
		requests.Wait()
		r.open(1)
	})
}

func TestP10_AChangeOnABrokenTrunkIsUnknownAndNotRepeated(t *testing.T) {
	for traffic := range MaxUnits {
		withRig(t, traffic, func(t *testing.T, r *rig) {
			r.open(1)
			change, read := r.post("/wait/1m"), r.start(t.Context(), "GET", "/wait/2m", "")
			r.cut()
			r.wantError("the change", change, ErrUnanswered)
			r.wantError("the read", read, ErrSendPlainly)
			r.wantRunning(0) // as if their clients had disconnected
			if got := r.servedPaths(); len(got) != 2 {
				t.Errorf("the leader has got %v", got)
			}
			r.open(2)
		})
	}
}

func TestP10_AWaitThatHasNeverLeftIsNotApplied(t *testing.T) {
	withRig(t, Waits, func(t *testing.T, r *rig) {
		r.toFollower.shut()
		ctx, leave := context.WithCancel(t.Context())
		leaves, stays := r.start(ctx, "POST", "/leaves", ""), r.post("/stays")
		leave()
		r.wantError("the wait", leaves, ErrSendPlainly) // which fails before it has a connection
		r.toFollower.open()
		r.wantStatus("the other wait", stays, 200)
		r.wantError("a wait that is over before it begins", r.start(ctx, "POST", "/late", ""), ErrSendPlainly)
		if got := r.servedPaths(); !slices.Equal(got, []string{"/stays"}) {
			t.Errorf("the leader has got %v", got)
		}
	})
}

func TestP7_ShortRequestsDoNotWaitForTheOpening(t *testing.T) {
	for _, traffic := range []Traffic{Ordinary, Urgent} {
		withRig(t, traffic, func(t *testing.T, r *rig) {
			r.toFollower.shut()
			if got := r.wantError("the request", r.post("/"), ErrSendPlainly); got.after != 0 {
				t.Errorf("it has waited for %s", got.after)
			}
		})
	}
}

func TestP10_AClosingLeaderAnswersWhatItHasRead(t *testing.T) {
	withRig(t, Ordinary, func(t *testing.T, r *rig) {
		r.open(1)
		read := r.post("/wait/1m")
		r.toLeader.shut()
		unread := r.post("/unread")
		r.server.Close()
		r.wantStatus("the request that was read", read, 504)
		r.wantError("the request that was not", unread, ErrSendPlainly)
		r.toLeader.open()
		if got := r.servedPaths(); len(got) != 1 {
			t.Errorf("the leader has got %v", got)
		}
	})
}

func TestP12_WaitsKeepTheirOrder(t *testing.T) {
	for _, whileOpening := range []bool{false, true} {
		withRig(t, Waits, func(t *testing.T, r *rig) {
			if !whileOpening {
				r.open(1)
			}
			r.toLeader.shut() // so that the leader reads them all at once
			var sent []string
			for i := range 300 {
				sent = append(sent, fmt.Sprint("/wait/1m?", i))
				r.post(sent[i])
			}
			r.toLeader.open()
			if got := r.servedPaths(); !slices.Equal(got, sent) {
				t.Errorf("the leader has got them in the order %v", got)
			}
		})
	}
}

func TestP12_ACancelNeverOvertakesItsRequest(t *testing.T) {
	withRig(t, Waits, func(t *testing.T, r *rig) {
		r.open(1)
		r.toLeader.shut()
		for range 100 {
			ctx, leave := context.WithCancel(t.Context())
			wait := r.start(ctx, "POST", "/wait/1m", "")
			leave()
			r.wantError("the wait", wait, ErrUnanswered)
		}
		r.toLeader.open()
		r.wantRunning(0)
		if got := len(r.servedPaths()); got != 100 {
			t.Errorf("the leader has got %d waits", got)
		}
	})
}

func TestP15_AFullTrunkTakesNoMoreAndStillCarriesCancels(t *testing.T) {
	for traffic, units := range MaxUnits {
		withRig(t, traffic, func(t *testing.T, r *rig) {
			r.open(1)
			ctx, leave := context.WithCancel(t.Context())
			each := map[Traffic]int64{Ordinary: 4, Urgent: 1, Waits: 4}[traffic] // the units of a request
			body := strings.Repeat("x", int(each-1)*multiplex.UnitBytes)
			for range units / each {
				go r.do(ctx, "POST", "/wait/1h", body)
			}
			r.wantRunning(int(units / each))
			r.wantError("one more", r.post("/"), ErrSendPlainly)
			r.toFollower.shut()
			leave()
			r.wantRunning(0)
			r.wantError("one more, while the others are unanswered", r.post("/"), ErrSendPlainly)
			r.toFollower.open()
			r.wantRunning(0)
			r.open(1)
		})
	}
}

func TestP15_ALeaderServesFewTrunks(t *testing.T) {
	withRig(t, Waits, func(t *testing.T, r *rig) {
		for range MaxTrunks {
			r.post("/wait/1m")
			r.CloseIdleConnections()
		}
		r.wantRunning(MaxTrunks)
		r.wantError("one more", r.post("/"), ErrSendPlainly)
		time.Sleep(2 * time.Minute)
		r.open(MaxTrunks + 2)
	})
}

func TestNoRequestEndsTheTrunk(t *testing.T) {
	withRig(t, Ordinary, func(t *testing.T, r *rig) {
		r.open(1)
		other := r.post("/wait/1m")
		r.wantError("a large request", r.start(t.Context(), "PUT", "/", strings.Repeat("x", MaxRequestBytes)), ErrSendPlainly)
		r.wantError("a read with a large answer", r.start(t.Context(), "GET", "/rather-large", ""), ErrSendPlainly)
		r.wantStatus("a change with the same answer", r.post("/rather-large"), 200)
		r.wantError("a change whose answer fits no frame", r.post("/large"), ErrUnanswered)
		r.wantError("an aborted change", r.post("/abort"), ErrUnanswered)
		garbage := newFrame(nil, kindRequest, 0).withTexts("POST", "/\n", "n1", "")
		garbage.seal()
		if got := r.current.send(t.Context(), garbage); got.kind != kindDeclined {
			t.Errorf("a request that net/http refuses: got %+v", got)
		}
		r.wantStatus("the other request", other, 200)
		r.open(1)
	})
}

func TestP7_ATrunkThatHangsIsNoticed(t *testing.T) {
	for traffic := range MaxUnits {
		for _, towardsLeader := range []bool{true, false} {
			withRig(t, traffic, func(t *testing.T, r *rig) {
				r.open(1)
				wait := r.post("/wait/1h")
				if traffic == Waits && towardsLeader {
					for i := range 100 { // their answers still arrive
						r.post(fmt.Sprintf("/wait/%dms", 60_000+100*i))
					}
				}
				time.Sleep(time.Minute)
				shut := map[bool]*valve{true: &r.toLeader, false: &r.toFollower}[towardsLeader]
				shut.shut()
				got := r.wantError("the request", wait, ErrUnanswered)
				if took := got.after - time.Minute; took < timeout/2 || took > 1400*time.Millisecond {
					t.Errorf("%s, towards the leader %t: noticed after %s", traffic, towardsLeader, took)
				}
				shut.open()
				r.wantRunning(0)
				r.open(2)
			})
		}
	}
}

// Its clients give up before the follower does.
func TestP7_AHangIsNoticedIfNobodyWaits(t *testing.T) {
	withRig(t, Urgent, func(t *testing.T, r *rig) {
		r.open(1)
		r.toLeader.shut()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		r.wantError("the request", r.start(ctx, "POST", "/", ""), ErrUnanswered)
		time.Sleep(timeout)
		r.toLeader.open()
		r.open(2)
	})
}

// The pings wait behind a long queue of requests, which the leader works off.
func TestABusyTrunkDoesNotCountAsHanging(t *testing.T) {
	withRig(t, Ordinary, func(t *testing.T, r *rig) {
		r.open(1)
		var last <-chan result
		for i := range 20 {
			last = r.post(fmt.Sprintf("/wait/%dms", 500*i))
		}
		r.toLeader.shut()
		r.wantStatus("the last request", last, 200)
	})
}

func TestAnUnusedTrunkIsSilentAndThenClosed(t *testing.T) {
	withRig(t, Waits, func(t *testing.T, r *rig) {
		r.wantStatus("a long wait", r.post("/wait/10m"), 200)
		writes := r.toLeader.writes.Load()
		time.Sleep(multiplex.IdleBound - time.Second)
		if more := r.toLeader.writes.Load() - writes; more > 1 || r.openTrunks() != 1 {
			t.Errorf("%d writes, and %d trunks", more, r.openTrunks())
		}
		time.Sleep(3 * time.Second)
		if got := r.openTrunks(); got != 0 {
			t.Errorf("%d trunks are open", got)
		}
		r.open(2)
	})
}

func TestARefusalIsRememberedForAWhile(t *testing.T) {
	for name, refuse := range map[string]func(r *rig){
		"an older leader":             func(r *rig) { r.refuses.Store(true) },
		"a proxy that passes nothing": func(r *rig) { r.toLeader.shut() },
	} {
		withRig(t, Waits, func(t *testing.T, r *rig) {
			refuse(r)
			r.wantError(name, r.post("/"), ErrSendPlainly)
			r.refuses.Store(false)
			r.toLeader.open()
			time.Sleep(RetryAfter - time.Second)
			r.wantError(name, r.post("/"), ErrSendPlainly)
			if got := r.servedPaths(); len(got) != 0 {
				t.Errorf("%s has got %v", name, got)
			}
			time.Sleep(time.Second)
			r.open(2)
		})
	}
}

func TestNewCredentialsLeadToANewTrunk(t *testing.T) {
	for name, change := range map[string]func(r *rig){
		"a reload":                          func(r *rig) { r.credentials.Add(1) },
		"the leader's certificate expires":  func(*rig) { time.Sleep(time.Minute) },
		"the address leads to another node": func(r *rig) { r.CloseIdleConnections() },
	} {
		withRig(t, Waits, func(t *testing.T, r *rig) {
			r.tls = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{NotAfter: time.Now().Add(time.Minute)}}}
			wait := r.post("/wait/2m")
			r.tls = nil
			change(r)
			r.open(2)
			r.wantStatus(name, wait, 200)
			if got := r.openTrunks(); got > 1 {
				t.Errorf("%s: the old trunk is still open", name)
			}
		})
	}
}

func TestOutdatedCredentialsEndATrunk(t *testing.T) {
	for traffic, want := range map[Traffic]int{Ordinary: 200, Waits: 504} {
		withRig(t, traffic, func(t *testing.T, r *rig) {
			r.open(1)
			earlier := r.post("/wait/500ms")
			r.outdated.Store(true)
			later := r.post("/")
			r.wantStatus("the earlier request", earlier, want)
			r.wantError("the later request", later, ErrSendPlainly)
			if got := r.servedPaths(); len(got) != 1 || r.openTrunks() != 0 {
				t.Errorf("the leader has got %v, and has %d trunks", got, r.openTrunks())
			}
		})
	}
}

// One connection carries about so much over 100 ms, if 1 % of the packets are lost.
func TestP12_ABurstOfWaitsOnASlowNetworkIsNoHang(t *testing.T) {
	withRig(t, Waits, func(t *testing.T, r *rig) {
		r.open(1)
		r.toLeader.bytesPerSecond.Store(180_000)
		var waits []<-chan result
		for range 1000 {
			waits = append(waits, r.start(t.Context(), "POST", "/wait/1m", strings.Repeat("x", 500)))
		}
		time.Sleep(30 * time.Second)
		r.toFollower.bytesPerSecond.Store(90_000)
		for _, wait := range waits {
			r.wantStatus("a wait", wait, 200)
		}
	})
}

func TestP12_AWaitIsHeldBackOnlyBriefly(t *testing.T) {
	withRig(t, Waits, func(t *testing.T, r *rig) {
		for range 10 {
			r.post("/wait/1m?unplaced")
		}
		if got := <-r.post("/"); got.status != 200 || got.after != orderBound {
			t.Errorf("got %+v", got)
		}
	})
}

func TestP12_WaitsDoNotStayForAnOpeningAfterAFailure(t *testing.T) {
	withRig(t, Waits, func(t *testing.T, r *rig) {
		r.toLeader.shut()
		r.wantError("the first wait", r.post("/"), ErrSendPlainly)
		time.Sleep(RetryAfter)
		if got := r.wantError("a later wait", r.post("/"), ErrSendPlainly); got.after != 0 || r.openings.Load() != 2 {
			t.Errorf("it has stayed for %s, at opening %d", got.after, r.openings.Load())
		}
	})
}

func TestP10_AChangeThatHasNeverLeftIsNotApplied(t *testing.T) {
	withRig(t, Ordinary, func(t *testing.T, r *rig) {
		r.open(1)
		r.toLeader.shut()
		written, queued := r.post("/written"), r.post("/queued")
		r.wantError("the change that was being written", written, ErrUnanswered)
		r.wantError("the change behind it", queued, ErrSendPlainly)
		writes := r.toLeader.writes.Load()
		r.toLeader.open()
		if got := r.servedPaths(); len(got) != 0 || r.toLeader.writes.Load() != writes {
			t.Errorf("the leader has got %v", got)
		}
	})
}
