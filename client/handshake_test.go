package client

import (
	"net"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

func TestAnErrorNamesAHandshakeThatGetsNoAnswer(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	c, err := New([]string{"https://" + silent.Addr().String()}, WithoutRetry(), WithAttemptTimeout(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	poll.Eventually(t, "the error names the handshake", func() bool {
		_, err := c.Get(t.Context(), "k")
		return err != nil && strings.Contains(err.Error(), "TLS handshake timeout")
	})
}
