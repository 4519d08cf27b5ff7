package sim

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const floodClients = 10

// flood has clients send batches of renewals whose tokens hold nothing. They are refused, leave
// no entry, and are no exchange that the judges know: all that is judged is what they do to others.
func flood(w *world, r *rand.Rand) bool {
	var batch []string
	for i := range 200 {
		batch = append(batch, fmt.Sprintf(`{"name":"never/%d","token":%d}`, i, 1+r.IntN(3)))
	}
	body := `{"leases":[` + strings.Join(batch, ",") + `]}`
	client := &http.Client{Transport: w.load.transport("flood"), Timeout: time.Second}
	defer client.CloseIdleConnections()
	end := time.Now().Add(between(r, time.Second, 2*time.Second))
	var answered atomic.Int64
	var wg sync.WaitGroup
	for i := range floodClients {
		url := w.load.urls[i%len(w.load.urls)] + "/v1/renew"
		wg.Go(func() {
			for ; time.Now().Before(end); time.Sleep(40 * time.Millisecond) {
				resp, err := client.Post(url, "application/json", strings.NewReader(body))
				if err != nil {
					continue // another fault's doing
				}
				if _, err := io.Copy(io.Discard, resp.Body); err == nil && resp.StatusCode == http.StatusOK {
					answered.Add(1)
				}
				resp.Body.Close()
			}
		})
	}
	wg.Wait()
	return answered.Load() > floodClients
}
