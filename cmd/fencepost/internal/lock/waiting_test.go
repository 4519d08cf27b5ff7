package lock

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

type forbidding struct{}

func (forbidding) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", wire.ContentTypeProblem)
	w.WriteHeader(http.StatusForbidden)
	io.WriteString(w, `{"status":403,"code":"forbidden"}`)
	return w.Result(), nil
}

func TestAWaiterThatMayNotReadIsNotToldOfAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := client.New([]string{"http://n1"}, client.WithTransport(forbidding{}))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		var said strings.Builder
		stop := TellWaiting(t.Context(), &said, c, "job", client.Forever)
		time.Sleep(3 * reportWaitAfter)
		if stop(); !strings.Contains(said.String(), "waiting for lease job") {
			t.Errorf("it says %q", &said)
		}
	})
}
