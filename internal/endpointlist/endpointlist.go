// Package endpointlist decides which endpoints use TLS (rule C26 of docs/reference/clients.md).
// The Go client and the commands share it.
package endpointlist

import (
	"slices"
	"strings"
)

// WithSchemes splits each item of given at commas, and returns the endpoints, each with a scheme in lower case. It
// does not check that they are valid URLs.
//
// An endpoint without a scheme gets https if the caller has TLS settings, or if another endpoint is https. Otherwise
// it gets http. An auth token does not count as a TLS setting, since a sidecar may add TLS.
func WithSchemes(given []string, hasTLSSettings bool) []string {
	var list []string
	for endpoint := range strings.SplitSeq(strings.Join(given, ","), ",") {
		endpoint = strings.TrimSpace(endpoint)
		if scheme, rest, found := strings.Cut(endpoint, "://"); found {
			endpoint = strings.ToLower(scheme) + "://" + rest
		}
		if endpoint != "" {
			list = append(list, endpoint)
		}
	}
	scheme := "http://"
	if hasTLSSettings || slices.ContainsFunc(list, UsesTLS) {
		scheme = "https://"
	}
	for i, endpoint := range list {
		if !strings.Contains(endpoint, "://") {
			list[i] = scheme + endpoint
		}
	}
	return list
}

// UsesTLS reports whether an endpoint that [WithSchemes] has returned uses TLS.
func UsesTLS(endpoint string) bool { return strings.HasPrefix(endpoint, "https://") }
