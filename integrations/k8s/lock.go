// Package k8s lets Kubernetes controllers elect their leader with a fencepost lease. The candidates can then run in
// different Kubernetes clusters, and the leader can guard its writes with a fencing token.
//
//	lock := k8s.New(c, "my-controller", podName)
//	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{Lock: lock, ...})
package k8s

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"fencepost/client"
	"fencepost/integrations/internal/leasename"
)

// A Lock implements client-go's resourcelock.Interface with a fencepost lease. The election's LeaseDuration becomes
// the lease's TTL. Each candidate needs its own Lock.
type Lock struct {
	client         *client.Client
	name, identity string

	mu   sync.Mutex // guards term
	term term
}

// A term is that of this candidate as the leader.
type term struct {
	token   uint64    // 0: it does not lead
	stopBy  time.Time // a tenth of the TTL before others can get the lease
	failing bool      // the last renewal failed
}

var _ resourcelock.Interface = (*Lock)(nil)

// New returns the Lock with which one candidate competes for the named lease. Other candidates see identity as the
// lease's holder.
//
// If name is not a valid lease name, such as "/controller", New derives a valid one from it: see [Lock.Name].
func New(c *client.Client, name, identity string) *Lock {
	return &Lock{client: c, name: leasename.Of(name), identity: identity}
}

// Name returns the name of the lease. That is the name given to [New], unless it was invalid: then its invalid parts
// are replaced or cut off, and a checksum is appended.
func (l *Lock) Name() string { return l.name }

// Token returns this candidate's fencing token, or 0 if it is not the leader. Read it once, at the start of
// OnStartedLeading, and use it for all writes: if the candidate is elected again, Token returns a different one.
func (l *Lock) Token() uint64 { return l.current().token }

// Identity returns the identity given to [New].
func (l *Lock) Identity() string { return l.identity }

// Describe returns a description of the lock, for client-go's log messages.
func (l *Lock) Describe() string { return "fencepost lease " + l.name }

// Get returns a record that names the current leader, if there is one.
//
// client-go considers a leader expired once the record's raw bytes have not changed for a whole LeaseDuration. Here
// the fencepost cluster decides when the lease expires, so Get returns different bytes on each call.
func (l *Lock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	if l.name == "" {
		return nil, nil, errors.New("the lease's name is empty")
	}
	ctx, cancel := l.current().limit(ctx)
	defer cancel()
	lease, err := l.client.GetLease(ctx, l.name)
	if errors.Is(err, client.ErrNotFound) {
		return new(resourcelock.LeaderElectionRecord), []byte(rand.Text()), nil
	}
	if err != nil {
		return nil, nil, err
	}
	r := &resourcelock.LeaderElectionRecord{LeaseDurationSeconds: int(lease.TTLMS / 1000)}
	if lease.Held {
		r.HolderIdentity = lease.Holder
		if lease.Holder == l.identity && lease.Token != l.Token() { // or we would take ourselves for the leader
			r.HolderIdentity += fmt.Sprintf(" (another one, with token %d)", lease.Token)
		}
	}
	return r, []byte(rand.Text()), nil
}

// Create does the same as [Lock.Update].
func (l *Lock) Create(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	return l.Update(ctx, r)
}

// Update acquires the lease, or renews it if this candidate is the leader. If the record has no HolderIdentity, Update
// releases the lease.
func (l *Lock) Update(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	t := l.current()
	ctx, cancel := t.limit(ctx)
	defer cancel()
	ttl := time.Duration(r.LeaseDurationSeconds) * time.Second
	overdue := t.token != 0 && !time.Now().Before(t.stopBy)
	switch {
	case r.HolderIdentity == "" && (t.failing || overdue): // the leader works on until this call has returned
		return errors.New("not released while the leader may still work: the lease ends by its TTL")
	case r.HolderIdentity == "":
		_, err := l.client.Release(ctx, l.name, t.token)
		return err
	case t.token == 0:
		return l.acquire(ctx, ttl)
	}
	renewed, err := l.client.Renew(ctx, l.name, t.token, ttl)
	if err == nil {
		t.stopBy = renewed.Until.Add(-ttl / 10)
	}
	t.failing = err != nil && !errors.Is(err, context.Canceled) // by the program, which has stopped the leader
	l.set(t)
	return err
}

// answerTime is short, because client-go expects a new leader to have a whole LeaseDuration left.
const answerTime = 2 * time.Second

func (l *Lock) acquire(ctx context.Context, ttl time.Duration) error {
	inTime, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	g, err := l.client.Grant(inTime, l.name, client.Holder(l.identity), client.TTL(ttl))
	if err == nil {
		l.set(term{token: g.Token, stopBy: g.Until.Add(-ttl / 10)})
	}
	var o *client.OutcomeError
	if errors.As(err, &o) && o.Unknown { // if it was granted, nobody could lead for a whole TTL
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), answerTime)
		defer cancel()
		l.client.Cancel(ctx, l.name, o.Key)
	}
	return err
}

// RecordEvent is called by client-go when this candidate becomes the leader, and when it stops leading. In the second
// case, the Lock forgets its fencing token.
func (l *Lock) RecordEvent(event string) {
	if event == "stopped leading" {
		l.set(term{})
	}
}

func (l *Lock) current() term {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.term
}

func (l *Lock) set(t term) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.term = t
}

// limit ends the requests of a leader in time: client-go waits for their answers before it stops the leader.
func (t term) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if t.token == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, t.stopBy)
}
