package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
)

// answerAsRecovered has the address of a host that is down answer as a node that was recovered from a member.
func (w *world) answerAsRecovered(at *host, formerCluster, formerID string) (stop func()) {
	status := cluster.PeerStatus{
		Name: at.name, ID: "new", ClusterID: "recovered", HTTPAddr: at.name + ":80", RaftAddr: string(raftAddress(at.name)),
		FormerClusterID: formerCluster, FormerID: formerID,
	}
	server := &http.Server{Handler: http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Path != cluster.PeerStatusPath {
			rw.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(rw).Encode(status)
	})}
	listener := w.net.listen(at.name)
	go func() { _ = server.Serve(listener) }()
	return func() { _ = server.Close() }
}

func isReplaced(h *host) bool { return h.up.Load().node.Status().ReplacedBy == "recovered" }

func TestAReplacedClusterStopsUnderLoad(t *testing.T) {
	for seed := range uint64(6) {
		opts := Options{Seed: seed + 1, Nodes: 3 + 2*int(seed%2), RoundTrip: time.Duration(seed/2) * 15 * time.Millisecond}
		t.Run(fmt.Sprint("seed ", opts.Seed), func(t *testing.T) {
			inCalmWorld(t, opts, func(t *testing.T, w *world, leader *host) {
				survivor := w.others(leader)[0]
				old := w.others(survivor)
				survivor.crash()
				var load sync.WaitGroup
				for worker := range 8 { // each ends at its first error, and none may be left without an answer
					load.Go(func() {
						for i := range 10_000 {
							acquire := &fsmpb.Acquire{Name: fmt.Sprint(worker, "/", i), Holder: "h", TtlMs: 60_000}
							if _, err := leader.up.Load().node.Acquire(t.Context(), time.Now(), acquire, cluster.AcquireOptions{}); err != nil {
								return
							}
							time.Sleep(time.Millisecond)
						}
						t.Error("the old cluster goes on serving")
					})
				}

				stop := w.answerAsRecovered(survivor, "sim", survivor.id)
				for _, h := range old {
					w.expect(reportBound, h.name+" has stopped", func() bool { return isReplaced(h) })
				}
				load.Wait()
				stop()

				time.Sleep(time.Second)
				stored := func() (state []string) {
					for _, h := range old {
						last, _ := h.disk.logs.LastIndex()
						term, _ := h.disk.mount().GetUint64([]byte("CurrentTerm"))
						state = append(state, fmt.Sprint(last, "/", term))
					}
					return state
				}
				before := fmt.Sprint(stored())
				time.Sleep(time.Minute)
				if after := fmt.Sprint(stored()); after != before {
					t.Errorf("logs and terms have changed from %s to %s", before, after)
				}

				for _, h := range old[1:] { // a restart forgets the proof
					h.stop()
					w.must(h.start())
				}
				if len(old) == 2 {
					time.Sleep(time.Minute)
					if w.leading() != nil {
						t.Error("the stopped node has voted")
					}
					old[0].stop()
					w.must(old[0].start())
				}
				w.commit(t)
			})
		})
	}
}

func TestAnAnswerThatIsNoProofStopsNobody(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1, Nodes: 5}, func(t *testing.T, w *world, leader *host) {
		down, other := w.others(leader)[0], w.others(leader)[1]
		down.crash()
		for _, claim := range [][2]string{{"", ""}, {"another cluster", down.id}, {"sim", "no member"}, {"sim", other.id}} {
			stop := w.answerAsRecovered(down, claim[0], claim[1])
			time.Sleep(5 * time.Second)
			for _, h := range w.others(down) {
				members, _ := h.up.Load().node.Members(t.Context())
				reported := false
				for _, m := range members {
					reported = reported || m.ID == down.id && m.Problem != ""
				}
				if !reported || isReplaced(h) {
					t.Errorf("claim %q: %s has stopped, or reports nothing: %+v", claim, h.name, members)
				}
			}
			stop()
		}
		w.commit(t)
	})
}

// The joiner is slowed down, and asks all the members that it sees, as a status does.
func TestAJoinerIsNotStoppedByAFormerMember(t *testing.T) {
	setUp := func(w *world) { w.config.SnapshotEntries = 1 << 20 } // the joiner gets the whole log
	for _, restarts := range []bool{false, true} {
		inQuietWorld(t, Options{Seed: 1, Nodes: 5}, setUp, func(t *testing.T, w *world) {
			w.calm()
			leader := w.awaitCalm()
			former, joiner := w.others(leader)[0], w.others(leader)[1]
			for range 2000 {
				w.commit(t)
			}
			former.crash()
			if !w.remove(t.Context(), former) {
				t.Fatal("the removal was refused")
			}
			stop := w.answerAsRecovered(former, "sim", former.id)
			defer stop()
			seesFormer := func() bool {
				p := joiner.up.Load()
				if p == nil {
					return false
				}
				members, _ := p.node.Members(t.Context())
				return slices.ContainsFunc(members, func(m cluster.Member) bool { return m.ID == former.id && m.Problem != "" })
			}

			joiner.lose()
			w.net.link(leader.name, joiner.name).slow(100 * time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), replaceBound)
			defer cancel()
			var joining sync.WaitGroup
			joining.Go(func() { w.rejoin(ctx, joiner) })
			w.expect(reportBound, "the joiner has asked the former member", seesFormer)
			if restarts {
				joiner.crash()
				w.must(joiner.start())
				w.expect(reportBound, "the restarted joiner has asked the former member", seesFormer)
			}
			joining.Wait()

			w.expect(reportBound, "the joiner is ready", func() bool { return notReady(joiner) == "" })
		})
	}
}

// Only the joiner reaches the recovered node, which is still a member.
func TestAJoinerOfAReplacedClusterStopsOnceItVotes(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1, Nodes: 5}, func(t *testing.T, w *world, leader *host) {
		survivor, joiner := w.others(leader)[0], w.others(leader)[1]
		survivor.crash()
		joiner.lose()
		for _, h := range w.others(survivor) {
			if h != joiner {
				w.net.link(h.name, survivor.name).cut()
			}
		}
		stop := w.answerAsRecovered(survivor, "sim", survivor.id)
		defer stop()

		ctx, cancel := context.WithTimeout(t.Context(), replaceBound)
		defer cancel()
		w.rejoin(ctx, joiner)

		w.expect(reportBound, "the joiner has stopped", func() bool {
			_, _ = joiner.up.Load().node.Members(t.Context()) // a follower asks the other followers only for a status
			return isReplaced(joiner)
		})
	})
}

func TestALaggingVoterOfAReplacedClusterStops(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1, Nodes: 5}, func(t *testing.T, w *world, leader *host) {
		survivor, lagging := w.others(leader)[0], w.others(leader)[1]
		lagging.crash()
		for range 1000 {
			w.commit(t)
		}
		for _, h := range w.hosts {
			h.crash()
		}
		stop := w.answerAsRecovered(survivor, "sim", survivor.id)
		defer stop()

		w.must(lagging.start())

		w.expect(reportBound, "it has stopped without a leader", func() bool { return isReplaced(lagging) })
	})
}
