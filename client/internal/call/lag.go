package call

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/httpapi/wire"
)

// This file handles stale reads, which any node answers from its own state. The node reports its lag in a header: the
// time since it last knew that it had applied all committed entries.

// A node that has not caught up since its start doesn't know its lag. It then reports a huge one, of at least
// unknownLagMS milliseconds.
const unknownLagMS = 1_000_000_000_000

// GetStale returns the request for a stale read. It modifies query.
func GetStale(path string, query url.Values) Request {
	query.Set("consistency", "stale")
	req := Get(path, query)
	req.Stale = true
	return req
}

// readLag returns the lag that the response to a stale read reports. It returns an error in two cases, in which the
// response must not be trusted:
//
//   - The node has not caught up since its start, so it may lack keys that it served before.
//   - The response makes a claim about the data (a 200 or a not_found), but has no lag header.
func readLag(node *endpoints.Endpoint, resp *http.Response, body []byte) (time.Duration, error) {
	ms, err := strconv.ParseUint(resp.Header.Get(wire.HeaderLag), 10, 64)
	switch {
	case err == nil && ms >= unknownLagMS:
		return 0, fmt.Errorf("%s has not caught up since its start, so it may lack any key or lease", node.URL)
	case err == nil:
		return time.Duration(ms) * time.Millisecond, nil
	case resp.StatusCode == http.StatusOK:
		return 0, fmt.Errorf("the answer of %s has no %s", node.URL, wire.HeaderLag)
	}
	// The response is an error response without a lag. readRefusal parses its body.
	if refusal := readRefusal(node, resp, body); refusal.Code == wire.CodeNotFound {
		return 0, fmt.Errorf("the answer of %s has no %s: %s", node.URL, wire.HeaderLag, refusal.Detail)
	}
	return 0, nil // other refusals make no claim about the data, so they need no lag
}
