package linear

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
)

// A request is what a client asked for once, in one attempt or several.
type request struct {
	*check.Exchange        // the attempt that succeeded first, if one did
	verb            string // "POST acquire", "GET key", "POST /v1/txn", …
	name            string // of the lease or key
	start           int64  // of the first attempt
	maybe           bool   // an attempt without an answer may have been applied
}

// requestsOf puts together the attempts at what the cluster does once for each
// Idempotency-Key, while it remembers that.
func requestsOf(h *check.History) (all []*request) {
	byKey := map[string]series{}
	for _, x := range h.Exchanges {
		q := &request{Exchange: x, start: x.Start, maybe: mayBeApplied(x)}
		q.verb, q.name = target(x)
		if key := cmp.Or(x.Key, x.Told[wire.HeaderIdempotencyKey]); key != "" && q.once() {
			id := strings.Join([]string{q.verb, q.name, key}, "\x00")
			if q.verb != "POST acquire" { // whose body has the time that is left to wait
				id += "\x00" + string(x.Body)
			}
			if first := byKey[id].repeatedBy(q, h.Drift); first != nil {
				first.repeated(q)
				continue
			}
			byKey[id] = byKey[id].with(q)
		}
		all = append(all, q)
	}
	return all
}

// once says whether a repetition under the same Idempotency-Key does nothing new.
func (q *request) once() bool {
	return q.Method != http.MethodGet && q.verb != "POST renew" && q.verb != "POST /v1/renew" && q.verb != "POST cancel"
}

func (q *request) repeated(again *request) {
	q.start = min(q.start, again.start)
	q.maybe = q.maybe || again.maybe
	if again.Status == http.StatusOK && (q.Status != http.StatusOK || again.End < q.End) {
		q.Exchange = again.Exchange
	}
}

// answered reads the document of a success.
func (q *request) answered(into any) bool {
	return q.Status == http.StatusOK && q.End != 0 && json.Unmarshal(q.Answer, into) == nil
}

// mayBeApplied says whether an attempt that did not succeed may have done something.
// Of one that the transport sent twice, a refusal speaks of the second sending alone.
func mayBeApplied(x *check.Exchange) bool {
	refused := x.Status >= 300 && x.Status < 500 || x.Status == http.StatusServiceUnavailable
	return !x.Unsent && (!refused || x.Sent > 1)
}

// target reads what an exchange does, and to which lease or key. Stale reads do
// nothing that is judged.
func target(x *check.Exchange) (verb, name string) {
	path, query, _ := strings.Cut(x.Path, "?")
	if strings.Contains(query, "consistency=stale") {
		return "", ""
	}
	lease, isLease := strings.CutPrefix(path, "/v1/leases/")
	key, isKey := strings.CutPrefix(path, "/v1/kv/")
	verb = path
	switch i := strings.LastIndexByte(path, '/'); {
	case !isLease && !isKey:
	case x.Method == http.MethodPost:
		name, verb = strings.TrimSuffix(lease, path[i:]), path[i+1:]
		if isKey {
			name = strings.TrimSuffix(key, path[i:])
		}
	case isLease:
		name, verb = lease, "lease"
	default:
		name, verb = key, "key"
	}
	name, _ = url.PathUnescape(name)
	return x.Method + " " + verb, name
}
