package replay

import (
	"cmp"
	"encoding/base64"
	"slices"
	"strings"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/check/model"
)

// mirrors compares each copy that a mirror has led to with the model at its index.
type mirrors struct {
	pending []mirrored // by index
	judged  int
	v       check.Verdict
}

type mirrored struct {
	check.Copy
	of *check.Mirror
}

func newMirrors(h *check.History) *mirrors {
	ms := &mirrors{v: check.Verdict{Name: "P17 a mirror's copy is the state at its index"}}
	for _, m := range h.Mirrors {
		// The first copy is at least as new as every answer that came before the request.
		least := uint64(0)
		for _, x := range h.Exchanges {
			if len(m.Copies) > 0 && x.End != 0 && x.End < m.Start && x.Status == 200 && x.Method != "GET" && x.Method != "HEAD" {
				least = max(least, x.Index)
			}
		}
		for _, c := range m.Copies {
			if c.Index < least {
				ms.v.Find("%s got a copy of index %d, after index %d was told", m.Client, c.Index, least)
			}
			least = c.Index
			ms.pending = append(ms.pending, mirrored{c, m})
		}
	}
	slices.SortFunc(ms.pending, func(a, b mirrored) int { return cmp.Compare(a.Index, b.Index) })
	return ms
}

// judgeBefore judges the copies below an index. The model has applied exactly the entries below it.
func (ms *mirrors) judgeBefore(index uint64, m *model.Machine) {
	for ; len(ms.pending) > 0 && ms.pending[0].Index < index; ms.pending = ms.pending[1:] {
		c := ms.pending[0]
		ms.judged++
		if want := digestOf(m, c.of); c.Digest != want {
			ms.v.Find("%s has %d items of %q at index %d, which are not the state's %d", c.of.Client, c.Digest.Items, c.of.Prefix, c.Index, want.Items)
		}
	}
}

func (ms *mirrors) verdict() *check.Verdict {
	for _, c := range ms.pending {
		ms.v.Find("%s has a copy of index %d, beyond the log", c.of.Client, c.Index)
	}
	ms.v.Count("%d copies", ms.judged)
	return &ms.v
}

// digestOf returns the digest of what the model has for a mirror.
func digestOf(m *model.Machine, of *check.Mirror) (d check.Digest) {
	for name, k := range m.Keys {
		if k.Present && of.Kind != wire.WatchLease && strings.HasPrefix(name, of.Prefix) {
			value := base64.StdEncoding.EncodeToString([]byte(k.Value))
			d.Add(check.DescribeKey(wire.MirroredKey{Key: name, ContentType: k.ContentType, Version: k.Version, ValueBase64: value}))
		}
	}
	for name, l := range m.Leases {
		if of.Kind == wire.WatchKV || !strings.HasPrefix(name, of.Prefix) {
			continue
		}
		for _, h := range m.Shown(l).Holders {
			metadata := map[string]string{}
			for _, pair := range h.Metadata {
				metadata[pair.Key] = pair.Value
			}
			d.Add(check.DescribeHolder(wire.MirroredHolder{Lease: name, Token: h.Token, Holder: h.Holder, Metadata: metadata}))
		}
	}
	return d
}
