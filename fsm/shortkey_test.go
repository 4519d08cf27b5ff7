package fsm

import (
	"fmt"
	"testing"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// someLongKeys are in their order.
func someLongKeys() []string {
	return []string{
		"",
		"A\x00POST /v1/leases/a/acquire\x00",
		"A\x00POST /v1/leases/a/acquire\x00p",
		"A\x00POST /v1/leases/a/acquire/b/acquire\x00",
		"A\x00POST /v1/leases/a/release\x00",
		"A\x00POST /v1/txn\x00",
		"A\x00PUT /v1/kv/a\x00",
		"A-\x00PUT /v1/kv/a\x00",
		"A.fencepost-until-10\x00DELETE /v1/kv/a\x00",
		"A.fencepost-until-10\x00PUT /v1/kv/a\x00",
		"A.fencepost-until-9\x00PUT /v1/kv/a\x00",
		"A.fencepost-until-9.fencepost-until-9\x00PUT /v1/kv/a\x00",
		"A.go\x00PUT /v1/kv/a\x00",
		"Ä",
	}
}

// P14: what leaves first does not depend on how keys are kept.
func TestP14_ShortKeys(t *testing.T) {
	keys := someLongKeys()
	kept := func(key string) packedRequest {
		return new(requestEncoder).encode(compressKey(key), &fsmpb.RequestRecord{Request: &fsmpb.Request{}, Outcome: &fsmpb.Outcome{}})
	}
	for i, a := range keys {
		if got := compressKey(a).decompress(); got != a {
			t.Errorf("%q became %q", a, got)
		}
		for j, b := range keys {
			got := forgottenBefore(kept(a), kept(b))
			if got != (i < j) || got != (a < b) {
				t.Errorf("%q leaves before %q: %v", a, b, got)
			}
		}
	}
	if short := compressKey(wire.NewExpiringKey(100_000) + "\x00POST /v1/leases/job/1/acquire\x00"); len(short) > 48 {
		t.Errorf("the key of an acquire takes %d bytes", len(short))
	}
}

// P14: digests are of the whole keys.
func TestP14_DigestOfShortKeys(t *testing.T) {
	s := New()
	request := func(key, path string) *fsmpb.Request {
		return &fsmpb.Request{Key: key + ".fencepost-until-45000", UntilMs: 45_000, Path: path, Digest: []byte(key)}
	}
	for i := range 3 { // two wait
		c := waitFor("db", "", 1, 1)
		c.GetAcquire().Request = request(fmt.Sprint("K", i), "POST /v1/leases/db/acquire")
		mustApply(t, s, 0, c)
	}
	put := writeOf(1, putOf("a", "v"))
	put.GetWrite().Request = request("W", "PUT /v1/kv/a")
	mustApply(t, s, 0, put)
	release := releaseOf("db", 1)
	release.GetRelease().Request = request("R", "POST /v1/leases/db/release")
	mustApply(t, s, 0, release)
	if got, want := hex(s.Digest()), "d00845c468ff5c95"; got != want {
		t.Errorf("got digest %s, want %s, as all versions have it", got, want)
	}
	if got := throughSnapshot(t, s); everything(t, got) != everything(t, s) {
		t.Error("a snapshot changes the keys")
	}
}
