package main

import (
	"net"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

func TestASlowNodeIsNoReasonToCheckTheEndpoints(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts the connections
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { silent.Close() })
	slow, dead := silent.Addr().String(), testtools.DeadURL(t)
	for _, tt := range []struct {
		args  string
		named bool
	}{
		{"kv get k --endpoints http://" + slow, true},
		{"kv get k --endpoints https://" + slow, true},
		{"kv get k --endpoints " + dead + ",http://" + slow, true},
		{"kv put k v --token 1 --endpoints http://" + slow, true},
		{"kv get k --endpoints " + dead, false},
	} {
		t.Run("", func(t *testing.T) {
			t.Parallel()
			_, _, stderr := command(t, "", strings.Fields(tt.args+" --timeout 5s")...)
			if strings.Contains(stderr, "raise --timeout") != tt.named || strings.Contains(stderr, "--endpoints") == tt.named {
				t.Errorf("%s: got %s", tt.args, stderr)
			}
		})
	}
}
