package check

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"fencepost/httpapi/wire"
)

// A Mirror is one request of /v1/mirror, and the copies that it has led to.
type Mirror struct {
	Client       string
	Prefix, Kind string
	Pause        time.Duration // after each event, as of a slow reader

	Start  int64
	Copies []Copy
	Events int // that had data; more than Copies if steps took several
}

// A Copy is what a mirror's client had at the end of a step.
type Copy struct {
	Index  uint64
	Digest Digest
}

// A Digest stands for a set of keys and holders.
type Digest struct {
	Items int
	Sum   uint64
}

// Add adds the item with this description.
func (d *Digest) Add(description string) {
	h := fnv.New64a()
	h.Write([]byte(description))
	d.Items++
	d.Sum += h.Sum64()
}

// DescribeKey and DescribeHolder return all that a mirror tells of an item.
func DescribeKey(k wire.MirroredKey) string { return fmt.Sprintf("%#v", k) }
func DescribeHolder(h wire.MirroredHolder) string {
	return fmt.Sprintf("%q %d %q %q", h.Lease, h.Token, h.Holder, h.Metadata)
}

// FollowMirror reads one mirror from the node at a base URL until it ends, falls silent or ctx ends, and records it.
func (r *Recorder) FollowMirror(ctx context.Context, rt http.RoundTripper, base string, m *Mirror) {
	m.Start = r.Now()
	defer r.addMirror(m)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silent := time.AfterFunc(streamSilence, cancel)
	defer silent.Stop()
	query := url.Values{"prefix": {m.Prefix}}
	if m.Kind != "" {
		query.Set("kind", m.Kind)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base+"/v1/mirror?"+query.Encode(), nil)
	if err != nil {
		return
	}
	resp, err := rt.RoundTrip(req)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	items := map[wire.EndedHolder]string{} // a key has the token 0
	lines := bufio.NewReader(resp.Body)
	for resp.StatusCode == http.StatusOK {
		line, err := lines.ReadString('\n')
		if err != nil { // a line without its end doesn't count
			return
		}
		silent.Reset(streamSilence)
		switch name, value, _ := strings.Cut(strings.TrimSpace(line), ": "); name {
		case "data":
			fold(items, value)
			m.Events++
			time.Sleep(m.Pause)
		case "id":
			var c Copy
			c.Index, _ = strconv.ParseUint(value, 10, 64)
			for description := range maps.Values(items) {
				c.Digest.Add(description)
			}
			m.Copies = append(m.Copies, c)
		}
	}
}

// fold applies a wire.Changes to the descriptions of a copy's items. Data that is none becomes an item that no state has.
func fold(items map[wire.EndedHolder]string, data string) {
	var changes wire.Changes
	if err := json.Unmarshal([]byte(data), &changes); err != nil {
		items[wire.EndedHolder{}] = data
	}
	if changes.Reset {
		clear(items)
	}
	for _, k := range changes.Keys {
		items[wire.EndedHolder{Lease: k.Key}] = DescribeKey(k)
	}
	for _, h := range changes.Holders {
		items[wire.EndedHolder{Lease: h.Lease, Token: h.Token}] = DescribeHolder(h)
	}
	for _, key := range changes.Deleted {
		delete(items, wire.EndedHolder{Lease: key})
	}
	for _, h := range changes.Ended {
		delete(items, h)
	}
}

func (r *Recorder) addMirror(m *Mirror) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Mirrors = append(r.history.Mirrors, m)
}
