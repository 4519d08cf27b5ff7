package trial

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"path"
	"testing"

	"fencepost/client"
)

// Fake returns a client for tests that use fake time. The function answer takes the cluster's place: it gets the last
// segment of a request's path, such as "renew", and returns the response's body. If it returns nil, the request hangs
// until its context is done.
func Fake(t testing.TB, answer func(call string) any) *client.Client {
	t.Helper()
	c, err := client.New([]string{"http://n1", "http://n2"}, client.WithTransport(fake(answer)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

type fake func(call string) any

func (f fake) RoundTrip(r *http.Request) (*http.Response, error) {
	a := f(path.Base(r.URL.Path))
	if a == nil {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	body, err := json.Marshal(a)
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(bytes.NewReader(body)), Request: r}, err
}
