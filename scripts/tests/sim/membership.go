package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

// replaceBound is how long the replacement of a member may take, the faults that
// land meanwhile included.
const replaceBound = 90 * time.Second

// transferLeader hands leadership over by command.
func transferLeader(w *world, _ *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	p := h.up.Load()
	if p == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	leader, err := p.node.Transfer(ctx, "")
	return err == nil && leader != h.name
}

// replaceMember lets a node lose its disk and join anew, under its old name and with
// another id. It is removed first, or found to be dead by the join of its successor.
func replaceMember(w *world, r *rand.Rand) bool {
	h := w.hosts[r.IntN(len(w.hosts))]
	if h == w.leader() && r.IntN(2) == 0 { // half as often: it takes a hand-over more
		return false
	}
	w.replacing <- struct{}{} // a second one at a time could lose what was acknowledged
	defer func() { <-w.replacing }()
	h.absent.Store(true)
	defer h.absent.Store(false)
	ctx, cancel := context.WithTimeout(context.Background(), replaceBound)
	defer cancel()
	if r.IntN(2) == 0 {
		if !w.remove(ctx, h) {
			return false
		}
		if r.IntN(2) == 0 {
			w.remove(ctx, h) // an operator who is not sure repeats it
		}
	}
	h.lose()
	w.rejoin(ctx, h)
	return true
}

// rejoin makes a node that has lost its disk a voter again.
func (w *world) rejoin(ctx context.Context, h *host) {
	// A node without a cluster asks over HTTP, and speaks Raft once it is taken in.
	var why error // the last answer
	for ctx.Err() == nil {
		stop := h.serveAsNewcomer()
		taken := until(ctx, func() bool { why = w.takeIn(ctx, h); return why == nil })
		stop()
		if !taken {
			break
		}
		why = errors.New("it was taken in")
		h.found()
		w.must(h.start())
		// The repeated join changes nothing, and succeeds once the promotion is committed.
		if !until(ctx, func() bool { return h.wasRemoved() || w.votes(ctx, h) && w.takeIn(ctx, h) == nil && w.votes(ctx, h) }) {
			break
		}
		if !h.wasRemoved() {
			return
		}
		h.lose() // a late join of its former self has replaced it before it had a vote
	}
	w.wrong.add(fmt.Sprintf("%s lost its disk, and was no voter again %s later: %v", h.name, replaceBound, why))
}

// remove ends a membership, by whoever leads. False: it was refused, and the node is
// a member as before.
func (w *world) remove(ctx context.Context, h *host) bool {
	begun := false // an attempt may have removed it
	for ctx.Err() == nil {
		if p := w.leading(); p != nil {
			one, cancel := context.WithTimeout(ctx, 5*time.Second)
			err := p.node.Remove(one, h.name, false)
			cancel()
			switch {
			case err == nil, errors.Is(err, cluster.ErrUnknownMember):
				return true
			case errors.Is(err, cluster.ErrOutcomeUnknown):
				begun = true
			case errors.Is(err, cluster.ErrLosesQuorum) && !begun:
				return false
			}
		}
		rest(ctx, 100*time.Millisecond)
	}
	return begun
}

// until asks again and again. False: ctx has ended.
func until(ctx context.Context, done func() bool) bool {
	for ; ctx.Err() == nil; rest(ctx, 100*time.Millisecond) {
		if done() {
			return true
		}
	}
	return false
}

// takeIn asks whoever leads to take a node in, as that node does. That is refused while its former self
// is not known to be dead.
func (w *world) takeIn(ctx context.Context, h *host) error {
	leader := w.leader()
	if leader == nil {
		return errors.New("nobody leads")
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	url := "http://" + w.net.places.of(leader.name).address + ":80" + cluster.MembersPath
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(h.description()))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	resp, err := (&http.Transport{DialContext: w.lateMessages.dialer(h.name), DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		why, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("%s: %s", resp.Status, why)
	}
	return nil
}

// description is what a node without a cluster says of itself, in a join and at its API.
func (h *host) description() []byte {
	address := h.w.net.places.of(h.name).address
	text, err := json.Marshal(wire.JoinRequest{
		Name: h.name, ID: h.id, RaftAddr: string(raftAddress(address)), HTTPAddr: address + ":80", Voter: true,
		Version: h.w.config.Version, Understands: fsm.Understands,
	})
	h.w.must(err)
	return text
}

// serveAsNewcomer stands in for the API of a node without a cluster, until stop is called.
func (h *host) serveAsNewcomer() (stop func()) {
	description := h.description()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != cluster.PeerStatusPath {
			panic(http.ErrAbortHandler)
		}
		_, _ = w.Write(description)
	})}
	listener := h.w.net.listen(h.name)
	go server.Serve(listener) // ends with Close
	return func() { _ = server.Close() }
}

func (h *host) wasRemoved() bool {
	p := h.up.Load()
	return p != nil && p.node.Status().Removed
}

// votes says whether a node has its vote, as whoever leads sees it.
func (w *world) votes(ctx context.Context, h *host) bool {
	p := w.leading()
	if p == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	members, _ := p.node.Members(ctx) // an error names none
	for _, m := range members {
		if m.ID == h.id && m.Voter {
			return true
		}
	}
	return false
}

// leading is the process that leads; nil: none does.
func (w *world) leading() *process {
	if h := w.leader(); h != nil {
		return h.up.Load()
	}
	return nil
}

// lose takes the node down, and gives it an empty disk and another id. It stays down
// until it is found.
func (h *host) lose() {
	h.change <- struct{}{}
	defer func() { <-h.change }()
	if p := h.up.Swap(nil); p != nil {
		h.w.net.drop(h.name)
		h.disk.crash()
		h.finish(p)
	}
	h.disk.wipe()
	h.replaced++
	h.lost = true
	h.id = fmt.Sprintf("%s-%d", h.name, h.replaced)
}

// found lets the node start again.
func (h *host) found() {
	h.change <- struct{}{}
	defer func() { <-h.change }()
	h.lost = false
}
