package exit

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"fencepost/client"
)

func TestCode(t *testing.T) {
	for _, tt := range []struct {
		err  error
		want int
	}{
		{nil, 0}, {errors.New("no"), 1}, {UsageError(nil), 0}, {fmt.Errorf("wrapped: %w", UsageError(errors.New("no"))), 2},
		{client.ErrUnavailable, 3}, {client.ErrUnknown, 4}, {With(75, client.ErrUnavailable), 75}, {With(9, nil), 9},
	} {
		if got := Code(tt.err); got != tt.want {
			t.Errorf("%v: got %d, want %d", tt.err, got, tt.want)
		}
	}
}

func TestExplain(t *testing.T) {
	alert := &net.OpError{Op: "remote error", Err: tls.AlertError(116)}
	for err, want := range map[error]string{
		With(9, nil): "^$",
		&client.OutcomeError{Last: &client.Error{Code: client.CodeUnauthenticated}}:                  "no longer accept your auth token",
		UsageError(errors.New("bad --auth-token=secret")):                                            `^fencepost: bad --auth-token=\*\*\*\nSee 'get --help'`,
		&client.OutcomeError{Last: fmt.Errorf("get: %w", alert)}:                                     "does not accept your client certificate.*API's port",
		&client.OutcomeError{Last: &tls.CertificateVerificationError{Err: errors.New("unknown CA")}}: "--tls-ca.*API's port",
		&client.OutcomeError{Last: errors.New("remote error: tls: only a text")}:                     "Check that the nodes are running",
	} {
		var got strings.Builder
		if Explain(&got, &cobra.Command{Use: "get"}, err); !regexp.MustCompile(want).MatchString(got.String()) {
			t.Errorf("got %q, want %q", &got, want)
		}
	}
}
