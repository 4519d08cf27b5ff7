package httpapi

import (
	"fmt"
	"net/http"

	"fencepost/httpapi/internal/forward"
)

// This file limits the headers of a client's request.
//
// A follower adds headers when it forwards a request. If net/http enforced the limits, the leader would refuse a
// request that the follower had accepted. So net/http allows somewhat more, and the node that a client calls enforces
// the limits itself.

const (
	maxHeaderLines = 500
	maxHeaderBytes = 64 << 10 // includes the request's target
	// forwardingHeaderLines is room for the dozen lines that forwarding adds. Their bytes need no such room, because
	// net/http reads 4 KiB more than Server.MaxHeaderBytes.
	forwardingHeaderLines = 32
)

// headersTooLarge reports whether r comes directly from a client, and its headers exceed a limit.
func headersTooLarge(r *http.Request) bool {
	if forward.Forwarded(r.Header) {
		return false
	}
	lines := 1 // net/http has taken Host out of r.Header
	bytes := len(r.RequestURI) + len(r.Host)
	for name, values := range r.Header {
		lines += len(values)
		for _, value := range values {
			bytes += len(name) + len(": ") + len(value) + len("\r\n")
		}
	}
	return lines > maxHeaderLines || bytes > maxHeaderBytes
}

// refuseHeaders answers in plain text with 431, as net/http does for still larger headers.
func refuseHeaders(w http.ResponseWriter) {
	text := fmt.Sprintf("431 Request Header Fields Too Large: the limits are %d lines and %d KiB", maxHeaderLines, maxHeaderBytes>>10)
	http.Error(w, text, http.StatusRequestHeaderFieldsTooLarge)
}
