package fsm

import (
	"strings"
	"testing"

	"fencepost/fsm/fsmpb"
)

// What the digests of two replicas say decides, and nothing else.
func TestP14_DigestRing(t *testing.T) {
	r := NewReplica(New())
	for i := uint64(1); i <= 1<<17; i++ {
		r.storeDigest(i, i*7)
	}
	if err := r.compare(&fsmpb.Tick{DigestVersion: DigestVersion, DigestIndex: 1 << 17, Digest: 7 << 17}); err != nil {
		t.Fatalf("equal digests: %v", err)
	}
	err := r.compare(&fsmpb.Tick{DigestVersion: DigestVersion, DigestIndex: 1 << 17, Digest: 1})
	if err == nil || !strings.Contains(err.Error(), "131072") {
		t.Fatalf("differing digests: %v", err)
	}
	if err := r.compare(&fsmpb.Tick{DigestVersion: DigestVersion, DigestIndex: 5, Digest: 1}); err != nil {
		t.Fatalf("an index that is no longer kept: %v", err)
	}
	if err := r.compare(&fsmpb.Tick{DigestVersion: 99, DigestIndex: 1 << 17, Digest: 1}); err != nil {
		t.Fatalf("a digest made in another way: %v", err)
	}
}
