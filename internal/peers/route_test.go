package peers

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
)

// leaderless are the nodes that answer, and know no leader. All others refuse connections.
type leaderless map[string]bool

func (l leaderless) RoundTrip(r *http.Request) (*http.Response, error) {
	if !l[r.URL.Host] || r.URL.Path != StatusPath {
		return nil, http.ErrServerClosed
	}
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(statusOf(r.URL.Host))
	return w.Result(), err
}

func TestARequestWaitsForAnElectionOnlyAmongAMajority(t *testing.T) {
	for name, test := range map[string]struct {
		answering leaderless
		want      time.Duration
	}{
		"a majority": {leaderless{"n2": true, "n3": true}, electionWait},
		"a minority": {leaderless{"n2": true}, 0},
		"cut off":    {leaderless{}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				view := View{ID: "n1", ClusterID: "c"}
				var urls []string
				for _, id := range []string{"n1", "n2", "n3", "n4", "n5"} {
					view.Members = append(view.Members, Member{ID: id, Voter: true})
					urls = append(urls, "http://"+id)
				}
				m := NewMonitor(Config{
					Client: NewClient(test.answering, nil, nil, time.Second, nil),
					View:   func() View { return view },
					URLs:   func() []string { return urls[1:] },
					Locate: func(context.Context, string, []string) error { return nil },
					Log:    hclog.NewNullLogger(),
				})
				go m.Run(t.Context())
				time.Sleep(time.Second)

				began := time.Now()
				m.Reroute(t.Context(), func() bool { return false })

				if got := time.Since(began); got != test.want {
					t.Errorf("the request has waited for %s, want %s", got, test.want)
				}
			})
		})
	}
}
