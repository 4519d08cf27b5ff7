package fsm

import (
	"fmt"
	"io"
	"testing"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// benchmarkLeases is how many other leases are held meanwhile.
const benchmarkLeases = 10_000

func benchmarkState(b *testing.B) (s *State, tokens []uint64) {
	b.Helper()
	s = New()
	for i := range benchmarkLeases {
		tokens = append(tokens, mustApply(b, s, 0, acquireOf(fmt.Sprint("lease/", i), "h", 3_600_000)).Token)
	}
	return s, tokens
}

func BenchmarkApplyAcquireRelease(b *testing.B) {
	s, _ := benchmarkState(b)
	b.ReportAllocs()
	for b.Loop() {
		token := mustApply(b, s, 0, acquireOf("db", "h", 10_000)).Token
		if o := mustApply(b, s, 0, releaseOf("db", token)); !o.Released {
			b.Fatal(o)
		}
	}
}

func BenchmarkApplyPut(b *testing.B) {
	s, tokens := benchmarkState(b)
	keys := make([]string, 10_000)
	for i := range keys {
		keys[i] = fmt.Sprint("key/", i)
	}
	i := 0
	b.ReportAllocs()
	for b.Loop() {
		i++
		if o := mustApply(b, s, 0, writeOf(tokens[len(tokens)-1], putOf(keys[i%len(keys)], "value"))); o.Code != fsmpb.Code_CODE_OK {
			b.Fatal(o)
		}
	}
}

// BenchmarkApplyRenew100 renews a hundred leases in one entry.
func BenchmarkApplyRenew100(b *testing.B) {
	s, tokens := benchmarkState(b)
	renew := &fsmpb.Renew{}
	for i := range 100 {
		renew.Renewals = append(renew.Renewals, &fsmpb.Renewal{Name: fmt.Sprint("lease/", i*97), Token: tokens[i*97]})
	}
	c := &fsmpb.Command{Op: &fsmpb.Command_Renew{Renew: renew}}
	now := uint64(0)
	b.ReportAllocs()
	for b.Loop() {
		now++
		if o := mustApply(b, s, now%3_000_000, c); o.Renewals[99].Code != fsmpb.Code_CODE_OK {
			b.Fatal(o.Renewals[99])
		}
	}
}

// BenchmarkSnapshot takes one of a full state, which costs the same as of an
// empty one.
func BenchmarkSnapshot(b *testing.B) {
	s, _ := benchmarkState(b)
	b.ReportAllocs()
	for b.Loop() {
		s.Snapshot()
	}
}

// BenchmarkWriteSnapshot writes one with 100,000 leases, a key for each, and the requests that made them.
func BenchmarkWriteSnapshot(b *testing.B) {
	s := New()
	fill(b, s, 100_000)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := s.Snapshot().WriteTo(io.Discard); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkApplyWrites puts 16 keys with one entry, as writes without a key of their client.
func BenchmarkApplyWrites(b *testing.B) {
	s, tokens := benchmarkState(b)
	now := uint64(0)
	b.ReportAllocs()
	for b.Loop() {
		now++
		c := &fsmpb.Writes{Key: fmt.Sprint("entry", now), UntilMs: now + 45_000}
		for i := range 16 {
			w := writeOf(tokens[i], putOf(fmt.Sprint("key/", (now*16+uint64(i))%10_000), "value")).GetWrite()
			w.Request = &fsmpb.Request{Path: "PUT /v1/kv/key", Digest: make([]byte, 16), UntilMs: c.UntilMs}
			c.Writes = append(c.Writes, w)
		}
		if o := mustApply(b, s, now, &fsmpb.Command{Op: &fsmpb.Command_Writes{Writes: c}}); o.Writes[15].Code != fsmpb.Code_CODE_OK {
			b.Fatal(o)
		}
	}
}

// BenchmarkApplyKeyedWrites is 16 puts of a Go client in one entry, at 16,000 a second, with and without lanes.
// Records are removed as they expire.
func BenchmarkApplyKeyedWrites(b *testing.B) {
	for _, open := range []bool{false, true} {
		b.Run(fmt.Sprint("lanes=", open), func(b *testing.B) {
			s, tokens := benchmarkState(b)
			var lanes [256]wire.Lane
			now, digest := uint64(0), make([]byte, 16)
			b.ReportAllocs()
			for b.Loop() {
				now++
				c := &fsmpb.Writes{}
				for i := range uint64(16) {
					w := writeOf(tokens[i], putOf(fmt.Sprint("key/", (now*16+i)%256), "value")).GetWrite()
					w.Request = &fsmpb.Request{Path: "PUT /v1/kv/key", Digest: digest, UntilMs: now + KeepExpiringKeyMS}
					if open {
						w.Request.Key = lanes[(now*16+i)%256].NextKey(w.Request.UntilMs)
					} else {
						w.Request.Key = wire.NewExpiringKey(w.Request.UntilMs)
					}
					c.Writes = append(c.Writes, w)
				}
				if o := mustApply(b, s, now, &fsmpb.Command{OpenLanes: open, Op: &fsmpb.Command_Writes{Writes: c}}); o.Writes[15].Code != fsmpb.Code_CODE_OK {
					b.Fatal(o)
				}
				if s.RemovesMany() {
					mustApply(b, s, now, advanceOf())
				}
			}
		})
	}
}
