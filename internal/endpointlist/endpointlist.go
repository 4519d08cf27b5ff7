// Package endpointlist decides which endpoints use TLS (rule C26 of docs/reference/clients.md).
// The Go client and the commands share it.
package endpointlist

import (
	"bytes"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// Settings says which of the settings that affect an endpoint's scheme the caller has.
type Settings struct {
	TLS       bool // a TLS configuration, or a TLS file
	AuthToken bool // an auth token that is not empty, or the path of a file for one
}

// WithSchemes splits each item of given at commas, and returns the endpoints, each with a scheme in lower case. It
// does not check that they are valid URLs.
//
// All endpoints without a scheme get the same one. It is https if the user [AsksForTLS], or if http could send the
// auth token to another machine in clear text. Otherwise it is http.
func WithSchemes(given []string, settings Settings) []string {
	list := split(given)
	exposesToken := settings.AuthToken && slices.ContainsFunc(list, func(endpoint string) bool {
		return !hasScheme(endpoint) && !isLoopback(endpoint)
	})
	scheme := "http://"
	if exposesToken || AsksForTLS(given, settings) {
		scheme = "https://"
	}
	for i, endpoint := range list {
		if !hasScheme(endpoint) {
			list[i] = scheme + endpoint
		}
	}
	return list
}

// AsksForTLS reports whether the user has TLS settings, or has written https:// in one of the given endpoints. An
// http:// endpoint then gets a warning. An auth token does not count, since a sidecar may encrypt the requests.
func AsksForTLS(given []string, settings Settings) bool {
	return settings.TLS || slices.ContainsFunc(split(given), UsesTLS)
}

// UsesTLS reports whether an endpoint that [WithSchemes] has returned uses TLS.
func UsesTLS(endpoint string) bool { return strings.HasPrefix(endpoint, "https://") }

// RefusesPlainHTTP reports whether a response with this body is a TLS server's answer to an unencrypted request.
// The text comes from net/http and may change, so use the result only to improve an error message.
func RefusesPlainHTTP(resp *http.Response, body []byte) bool {
	return resp.StatusCode == http.StatusBadRequest && resp.Request.URL.Scheme == "http" &&
		bytes.HasPrefix(body, []byte("Client sent an HTTP request to an HTTPS server"))
}

// split splits each item of given at commas, drops empty endpoints, and puts any scheme into lower case.
func split(given []string) []string {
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
	return list
}

func hasScheme(endpoint string) bool { return strings.Contains(endpoint, "://") }

// isLoopback reports whether the host of an endpoint without a scheme is localhost, ::1, or an address in 127.0.0.0/8.
// It asks no DNS. Other spellings, such as 127.1 or 0:0:0:0:0:0:0:1, don't count, so that all clients decide alike.
func isLoopback(endpoint string) bool {
	u, err := url.Parse("http://" + endpoint)
	if err != nil {
		return false
	}
	host := strings.ToLower(u.Hostname())
	if host == "localhost" || host == "::1" {
		return true
	}
	address, err := netip.ParseAddr(host)
	return err == nil && address.Is4() && address.IsLoopback()
}
