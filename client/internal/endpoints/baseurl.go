package endpoints

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
)

// Parse turns endpoints, as people type them, into base URLs. Its errors repeat neither a password nor a query.
func Parse(endpoints []string) (bases []string, err error) {
	all := strings.Join(endpoints, ",")
	if strings.Contains(all, "@") {
		return nil, errors.New("an endpoint must not have a user or password; use a bearer token")
	}
	for e := range strings.SplitSeq(all, ",") {
		if e = strings.TrimSpace(e); e == "" {
			continue
		}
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

func baseURL(endpoint string) (string, error) {
	if i := strings.IndexAny(endpoint, "?#"); i >= 0 {
		return "", fmt.Errorf("endpoint %q must not have a query or fragment", endpoint[:i])
	}
	withScheme := endpoint
	if !strings.Contains(endpoint, "://") {
		withScheme = "http://" + endpoint
	}
	u, err := url.Parse(withScheme)
	if err != nil {
		return "", fmt.Errorf("endpoint %q: %w", endpoint, err)
	}
	prefix := strings.TrimSuffix(path.Clean("/"+u.EscapedPath()), "/")
	switch {
	case u.Scheme != "http" && u.Scheme != "https", u.Host == "", u.User != nil, prefix != "" && strings.HasSuffix(u.Host, ":"):
		return "", fmt.Errorf("endpoint %q is not a URL like http://host:port", endpoint)
	case strings.Contains(u.Path, " "), strings.Contains(u.Path, "://"):
		return "", fmt.Errorf("endpoint %q is not one URL; separate several by commas", endpoint)
	case prefix == "/v1":
		return "", fmt.Errorf("endpoint %q must not end in /v1, which the client adds", endpoint)
	}
	return u.Scheme + "://" + u.Host + prefix, nil
}
