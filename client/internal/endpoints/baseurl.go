package endpoints

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"

	"fencepost/internal/endpointlist"
)

// Parse turns endpoints as users type them, perhaps without a scheme, into base URLs, to which the API's paths are
// appended. Its errors never quote a password or a query, which may be secret.
func Parse(endpoints []string, settings endpointlist.Settings) (bases []string, err error) {
	// An "@" marks a user or password. Check for it first, because later errors quote the endpoint.
	if strings.Contains(strings.Join(endpoints, ","), "@") {
		return nil, errors.New("an endpoint must not have a user or password; use a bearer token")
	}
	for _, e := range endpointlist.WithSchemes(endpoints, settings) {
		base, err := baseURL(e)
		if err != nil {
			return nil, err
		}
		bases = append(bases, base)
	}
	if len(bases) == 0 {
		return nil, errors.New("no endpoints")
	}
	return bases, nil
}

// baseURL validates an endpoint that has a scheme, and returns it with a cleaned path and without a trailing slash.
func baseURL(endpoint string) (string, error) {
	if i := strings.IndexAny(endpoint, "?#"); i >= 0 {
		return "", fmt.Errorf("endpoint %q must not have a query or fragment", endpoint[:i])
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return "", fmt.Errorf("endpoint %q: %w", endpoint, err)
	}
	// prefix is the URL's path, which goes before the API's paths. It is usually "".
	prefix := strings.TrimSuffix(path.Clean("/"+u.EscapedPath()), "/")
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	// If the user types "http:/x", WithSchemes makes that "http://http:/x", with the host "http:" and the path "/x".
	mistypedScheme := prefix != "" && strings.HasSuffix(u.Host, ":")
	switch {
	case !isHTTP, u.Host == "", u.User != nil, mistypedScheme:
		return "", fmt.Errorf("endpoint %q is not a URL like http://host:port", endpoint)
	case strings.Contains(u.Path, " "), strings.Contains(u.Path, "://"):
		return "", fmt.Errorf("endpoint %q is not one URL; separate several by commas", endpoint)
	case prefix == "/v1":
		return "", fmt.Errorf("endpoint %q must not end in /v1, which the client adds", endpoint)
	}
	return u.Scheme + "://" + u.Host + prefix, nil
}
