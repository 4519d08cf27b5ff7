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

// unknownLagMS is the lag of a node that has not caught up since its start.
const unknownLagMS = 1_000_000_000_000

// GetStale returns the request for a read that a node answers alone. It adds to query.
func GetStale(path string, query url.Values) Request {
	query.Set("consistency", "stale")
	req := Get(path, query)
	req.Stale = true
	return req
}

// readLag returns the lag of the response to a stale read. An error says that the response must not be
// believed: a node that has just started may lack keys that it served before.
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
	if refusal := readRefusal(node, resp, body); refusal.Code == wire.CodeNotFound {
		return 0, fmt.Errorf("the answer of %s has no %s: %s", node.URL, wire.HeaderLag, refusal.Detail)
	}
	return 0, nil // other refusals say nothing about the data
}
