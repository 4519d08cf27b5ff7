package transport

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"fencepost/client/internal/credentials"
)

func TestADirectPoolKeepsTheNameAndFollowsNoRedirect(t *testing.T) {
	seen := make(chan *http.Request, 10)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen <- r
		http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
	}))
	defer server.Close()
	source, err := credentials.Open(credentials.Config{Token: "secret"}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	pool := New(Config{Credentials: source}, nil).Direct(func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil })
	defer pool.CloseIdle()

	req, err := pool.NewRequest(t.Context(), http.MethodGet, strings.Replace(server.URL, "127.0.0.1", "node.invalid", 1), nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, _, err := pool.Exchange(req)
	if err != nil || resp.StatusCode != http.StatusTemporaryRedirect || len(seen) != 1 {
		t.Fatalf("got %v, %v after %d requests", resp, err, len(seen))
	}
	if got := <-seen; got.Host != req.URL.Host || got.Header.Get("Authorization") != "Bearer secret" {
		t.Errorf("the server saw the host %q, and %v", got.Host, got.Header)
	}
}

func TestOnlyNamesAreResolvedByTheClient(t *testing.T) {
	own := &Pool{}
	custom := &Pool{config: Config{Custom: http.DefaultTransport}}
	proxied := &Pool{proxy: http.ProxyURL(&url.URL{Host: "proxy.invalid"})}
	for _, test := range []struct {
		pool       *Pool
		base, want string
	}{
		{own, "https://node.invalid:7001/sub", "node.invalid"},
		{own, "http://127.0.0.1:7001", ""},
		{own, "http://[::1]:7001", ""},
		{own, "http://bücher.invalid", ""},
		{custom, "http://node.invalid", ""},
		{proxied, "http://node.invalid", ""},
	} {
		if got := test.pool.NameToResolve(test.base); got != test.want {
			t.Errorf("%s: got %q, want %q", test.base, got, test.want)
		}
	}
}
