package client_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"fencepost/client"
)

func TestANegativeTTLDoesNotStandForAMissingOne(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.NotFoundHandler())
	defer node.Close()
	c, err := client.New([]string{node.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var refusal *client.Error
	if _, err := c.Renew(t.Context(), "l", 5, -time.Second); !errors.As(err, &refusal) || refusal.Field != "ttl_ms" {
		t.Errorf("got %v, want a refusal of ttl_ms", err)
	}
}
