//go:build suite && linux

package lasting

import (
	"bytes"
	"io"
	"net/http"
	"strings"

	"fencepost/httpapi/wire"
)

// A renamer is a transport that replaces a name in requests, and puts it back in answers. Both names have the same length.
type renamer struct{ from, to string }

func (n renamer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Path = strings.ReplaceAll(r.URL.Path, n.from, n.to)
	if r.Header.Get(wire.HeaderFencingLease) == n.from {
		r.Header.Set(wire.HeaderFencingLease, n.to)
	}
	var err error
	r.Body, err = replaced(r.Body, n.from, n.to)
	if err != nil {
		return nil, err
	}
	resp, err := (&http.Transport{DisableKeepAlives: true, DisableCompression: true}).RoundTrip(r)
	if err != nil {
		return nil, err
	}
	resp.Body, err = replaced(resp.Body, n.to, n.from)
	if err != nil {
		return nil, err
	}
	return resp, nil
}

func replaced(body io.ReadCloser, from, to string) (io.ReadCloser, error) {
	defer body.Close()
	text, err := io.ReadAll(body)
	return io.NopCloser(bytes.NewReader(bytes.ReplaceAll(text, []byte(from), []byte(to)))), err
}
