package service

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/memcluster"
)

// newService has the operations of a cluster in memory, where alice may use jobs/, and bob nothing.
func newService(t *testing.T) (s *Service, as func(principal string) *Caller, audit *bytes.Buffer) {
	t.Helper()
	p, jobs := access.New(), []string{"jobs/"}
	p.Principals["alice"] = &access.Principal{TokenHash: access.Hash("a"), Read: jobs, Acquire: jobs, Write: jobs}
	p.Principals["bob"] = &access.Principal{TokenHash: access.Hash("b")}
	path := filepath.Join(t.TempDir(), "auth.yaml")
	if err := access.Save(path, p); err != nil {
		t.Fatal(err)
	}
	source, err := access.Open(path, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	c, audit := memcluster.New(), new(bytes.Buffer)
	t.Cleanup(c.Close)
	authorizer := NewAuthorizer(source, hclog.New(&hclog.LoggerOptions{Output: audit}))
	return New(c.Node("n1"), new(DefaultLimits()), hclog.NewNullLogger()), func(p string) *Caller { return &Caller{Authorizer: authorizer, Principal: p} }, audit
}

func codeOfError(err error) wire.Code {
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return p.Code
	}
	return ""
}

// everyOperation calls each one about a name.
func everyOperation(ctx context.Context, s *Service, c *Caller, a Attempt, name string) map[string]error {
	errs := map[string]error{}
	acquire := Acquire{Attempt: a, Name: name, AcquireRequest: s.limits.AcquireDefaults()}
	acquire.Holder = "h"
	fence, _ := s.limits.ParseFence(FenceHeaders{Token: []string{"1"}})
	write, list := KeyWrite{Attempt: a, Name: name, Fence: fence}, List{Attempt: a, Prefix: name, Limit: 1}
	var many RenewMany
	document.Decode([]byte(`{"leases":[{"name":"`+name+`","token":1}]}`), &many.RenewMany)
	txn := Txn{Attempt: a}
	document.DecodeTxn([]byte(`{"token":1,"ops":[{"op":"fence","key":"`+name+`"}]}`), &txn.Txn, nil)
	_, errs["acquire"] = s.Acquire(ctx, c, acquire)
	errs["claim"] = s.Claim(c, acquire, 1)
	_, errs["renew"] = s.Renew(ctx, c, Renew{Attempt: a, Name: name, Renew: document.Renew{RenewRequest: wire.RenewRequest{Token: 1}}})
	_, errs["renew many"] = s.RenewMany(ctx, c, many)
	_, errs["release"] = s.Release(ctx, c, Release{Attempt: a, Name: name, ReleaseRequest: wire.ReleaseRequest{Token: 1}})
	_, errs["cancel"] = s.Cancel(ctx, c, Cancel{a, name, document.Cancel{Ticket: new(uint64(1))}})
	_, errs["put"] = s.Put(ctx, c, write)
	_, errs["delete"] = s.Delete(ctx, c, write)
	_, errs["fence"] = s.Fence(ctx, c, write)
	_, errs["txn"] = s.Txn(ctx, c, txn)
	_, errs["get key"] = s.GetKey(ctx, c, Read{Attempt: a, Name: name})
	_, errs["get lease"] = s.GetLease(ctx, c, Read{Attempt: a, Name: name})
	_, errs["list keys"] = s.ListKeys(ctx, c, list)
	_, errs["list leases"] = s.ListLeases(ctx, c, list)
	return errs
}

// No way in has to check permissions for the operations.
func TestEveryOperationChecksItsPermission(t *testing.T) {
	s, as, audit := newService(t)
	for principal, want := range map[string]wire.Code{"bob": wire.CodeForbidden, "": wire.CodeUnauthenticated} {
		audit.Reset()
		errs := everyOperation(t.Context(), s, as(principal), Attempt{AtLeader: true}, "jobs/a")
		for op, err := range errs {
			if codeOfError(err) != want {
				t.Errorf("%s by %q: got %v, want %s", op, principal, err, want)
			}
		}
		if got := strings.Count(audit.String(), "refused"); got != len(errs) {
			t.Errorf("%d refusals are in the audit log, want %d", got, len(errs))
		}
	}
	if index := s.node.Status().Index; index > 1 {
		t.Errorf("the log has grown to %d", index)
	}
}

func TestEveryOperationChecksItsName(t *testing.T) {
	s, as, _ := newService(t)
	for op, err := range everyOperation(t.Context(), s, as("alice"), Attempt{AtLeader: true}, "jobs//a") {
		if !strings.HasPrefix(op, "list") && codeOfError(err) != wire.CodeInvalidRequest {
			t.Errorf("%s: got %v", op, err)
		}
	}
}

func TestAFollowerSaysWhichRequestsNeedAKey(t *testing.T) {
	s, as, _ := newService(t)
	for op, err := range everyOperation(t.Context(), s, as("alice"), Attempt{}, "jobs/a") {
		if strings.HasPrefix(op, "renew") {
			continue // any node is asked first
		}
		needsKey := op != "cancel" && !strings.HasPrefix(op, "get") && !strings.HasPrefix(op, "list")
		if e, ok := errors.AsType[*NotLeaderError](err); !ok || e.KeyLifetime > 0 != needsKey {
			t.Errorf("%s: got %#v", op, err)
		}
	}
}

func TestATurnAtAKeyLeavesNothingBehind(t *testing.T) {
	locks := keyLocks{keys: map[string]*keyLock{}}
	end, _ := locks.lock(t.Context(), "k")
	over, cancel := context.WithCancel(t.Context())
	cancel()
	if _, ok := locks.lock(over, "k"); ok {
		t.Error("two have the turn")
	}
	end()
	if locks.awaitEarlierWrites(t.Context(), []*fsmpb.WriteOp{{Key: "k"}}); len(locks.keys) > 0 || locks.users.Load() != 0 {
		t.Errorf("turns are left: %v", locks.keys)
	}
}
