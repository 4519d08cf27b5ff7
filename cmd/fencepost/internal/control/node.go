package control

import (
	"context"
	"fmt"
	"sync"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

const retryPause = 20 * time.Millisecond

// A Node wraps the only node of a test cluster, and is what the HTTP API calls. It overrides Acquire and Renew, in
// replace.go, to carry out the operation replace. All other calls go to the real node unchanged.
type Node struct {
	*cluster.Node

	mu             sync.Mutex               // guards the maps
	replacedTTLsMS map[grant]uint64         // the holders that must not learn of their loss
	successors     map[holderLabel][]uint64 // for each successor, the tokens of the holders that it replaces
}

// A grant identifies a holder by the lease's name and its token.
type grant struct {
	name  string
	token uint64
}

// A holderLabel identifies a successor, which has no token yet, by the lease's name and its holder label.
type holderLabel struct{ name, holder string }

// Wrap puts a node under the control of a test.
func Wrap(node *cluster.Node) *Node {
	return &Node{Node: node, replacedTTLsMS: map[grant]uint64{}, successors: map[holderLabel][]uint64{}}
}

// revoke releases the lease of the selected holders by force.
func (n *Node) revoke(ctx context.Context, req request) (answer, error) {
	_, holders, err := n.holders(ctx, req)
	if err != nil {
		return answer{}, err
	}
	tokens := tokensOf(holders)
	return answer{Tokens: tokens}, n.release(ctx, req.Name, tokens)
}

// holders returns the lease req.Name, and its live holders: the one with req.Token, or all if that is 0. It fails if
// there are none.
func (n *Node) holders(ctx context.Context, req request) (lease *fsm.Lease, holders []*fsm.Holder, err error) {
	err = n.read(ctx, func(s *fsm.State) {
		holders = nil // a retry of the read calls this function again
		lease, _ = s.Lease(req.Name)
		if lease == nil {
			return
		}
		for _, h := range lease.Holders {
			if h.ExpiresInMS(s.ClockMS()) > 0 && (req.Token == 0 || req.Token == h.Token) {
				holders = append(holders, h)
			}
		}
	})
	switch {
	case err != nil || len(holders) > 0:
		return lease, holders, err
	case req.Token != 0:
		return nil, nil, fmt.Errorf("token %d does not hold lease %q", req.Token, req.Name)
	}
	return nil, nil, fmt.Errorf("nobody holds lease %q: check its name, and wait until the code under test has acquired it", req.Name)
}

func tokensOf(holders []*fsm.Holder) (tokens []uint64) {
	for _, h := range holders {
		tokens = append(tokens, h.Token)
	}
	return tokens
}

// release releases the holders with these tokens by force.
func (n *Node) release(ctx context.Context, name string, tokens []uint64) error {
	for _, token := range tokens {
		err := retry(ctx, func() error {
			_, err := n.Node.Release(ctx, time.Now(), &fsmpb.Release{Name: name, Token: token, Forced: true})
			return err
		})
		if err != nil {
			return fmt.Errorf("release token %d: %w", token, err)
		}
	}
	return nil
}

func (n *Node) read(ctx context.Context, visit func(*fsm.State)) error {
	return retry(ctx, func() error {
		const allowStale = false
		_, err := n.Read(ctx, allowStale, visit)
		return err
	})
}

// retry repeats an idempotent call until it succeeds or ctx is done. After a stall, a node refuses calls for a
// moment.
func retry(ctx context.Context, call func() error) error {
	for {
		err := call()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(retryPause):
		}
	}
}
