package client

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testtools"
)

func TestAClientThatWantsTLSWarnsOnceOfEndpointsWithoutIt(t *testing.T) {
	token := WithBearerToken("s3cret")
	ca := WithTLSFiles(testca.New(t).Write(t.TempDir()), "", "")
	for _, tt := range []struct {
		endpoints string
		option    Option
		named     string
	}{
		{"http://a:1", ca, "http://a:1"},
		{"http://a:1,b:1,HTTP://c:1,http://a:1", WithTLS(&tls.Config{}), "http://a:1, http://c:1"},
		{"HTTPS://a:1,http://b:1,c:1", token, "http://b:1"},
		{"a:1", ca, ""},
		{"https://a:1", ca, ""},
		{"a:1", token, ""},
		{"http://a:1", token, ""},
		{"http://a:1,b:1", token, ""},
		{"a:1", WithTLSFiles("", "", ""), ""},
	} {
		var log told
		newClient(t, []string{tt.endpoints}, tt.option, WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		want := `level=WARN msg="endpoint ` + tt.named + ` does not use TLS, so requests and any auth token travel in clear text; write it with https://"`
		got := log.all()
		if tt.named == "" && got != "" || tt.named != "" && (!strings.Contains(got, want) || strings.Count(got, "level=") != 1) {
			t.Errorf("%s: got %q, want a warning of %q", tt.endpoints, got, tt.named)
		}
	}
}

// schemeRecorder is a transport that records the scheme of a request, and sends nothing.
type schemeRecorder struct{ scheme atomic.Value }

func (r *schemeRecorder) RoundTrip(req *http.Request) (*http.Response, error) {
	r.scheme.Store(req.URL.Scheme)
	return &http.Response{StatusCode: http.StatusBadRequest, Body: http.NoBody, Request: req}, nil
}

func TestAnAuthTokenForAnotherMachineMeansTLS(t *testing.T) {
	token := WithBearerToken("s3cret")
	tokenFile := WithBearerTokenFile(writeFile(t, filepath.Join(t.TempDir(), "token"), "s3cret"))
	for i, tt := range []struct {
		endpoint string
		option   Option
		want     string
	}{
		{"192.0.2.1:1", token, "https"},
		{"192.0.2.1:1", tokenFile, "https"},
		{"192.0.2.1:1", WithBearerToken(""), "http"},
		{"192.0.2.1:1", WithBearerTokenFile(""), "http"},
		{"http://192.0.2.1:1", token, "http"},
		{"127.0.0.1:1", token, "http"},
	} {
		var recorder schemeRecorder
		c := newClient(t, []string{tt.endpoint}, tt.option, WithTransport(&recorder))

		_, err := c.Get(t.Context(), "k")

		if got := recorder.scheme.Load(); got != tt.want {
			t.Errorf("case %d, %s: got the scheme %v, want %s: %v", i, tt.endpoint, got, tt.want, err)
		}
	}
}

func TestAClientWithATLSConfigSendsNothingToANodeWithoutTLS(t *testing.T) {
	n := newNode(t, ok(granted))
	endpoints := []string{strings.TrimPrefix(n.URL, "http://"), strings.TrimPrefix(testtools.DeadURL(t), "http://")}
	// It gives up once it has tried both, so the last attempt goes to the node that is down.
	c := newClient(t, endpoints, WithTLS(&tls.Config{}), WithConnectTimeout(time.Nanosecond), WithAttemptTimeout(time.Minute))

	_, err := c.Grant(t.Context(), "a")

	if !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "write its endpoint with http://") {
		t.Errorf("got %v, want ErrUnavailable with the cure", err)
	}
	if got := len(n.requests()); got != 0 {
		t.Errorf("the node got %d requests, want none", got)
	}
}

func TestARefusalOfPlainHTTPNamesTheCure(t *testing.T) {
	secure := newTLSRig(t, "127.0.0.1")
	c := newClient(t, []string{strings.TrimPrefix(secure.url, "https://")}, WithAttemptTimeout(time.Minute))

	_, err := c.Get(t.Context(), "k")

	refusal, ok := errors.AsType[*Error](err)
	if !ok || refusal.Status != http.StatusBadRequest || refusal.Code != "" {
		t.Fatalf("got %v, want a refusal with the status 400, and without a code", err)
	}
	if got := err.Error(); !strings.Contains(got, "with https://") || strings.Contains(got, "proxy") {
		t.Errorf("got %q, want the cure, and no proxy", got)
	}
}
