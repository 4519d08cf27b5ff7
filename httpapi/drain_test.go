package httpapi

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/wire"
)

func TestP15_AnOversizedBodyIsDrainedInSteps(t *testing.T) {
	for size, wantUnread := range map[int]int{maxDrain - 1: 0, maxDrain: 0, maxDrain + 7: 7} {
		synctest.Test(t, func(t *testing.T) {
			h := New(newMemory("n1"), Options{Limits: DefaultLimits()})
			defer h.Close()
			body := bytes.NewReader(make([]byte, size))
			r := httptest.NewRequest(http.MethodPut, "/v1/kv/large", body)
			r.Header.Set(wire.HeaderFencingToken, "1")
			w := httptest.NewRecorder()
			h.admission.RefusedBodies <- struct{}{} // another refused body has the turn
			h.admission.Low <- struct{}{}           // the drain must never queue here, where batches of renewals do

			go h.ServeHTTP(w, r)
			synctest.Wait()
			if got := size - body.Len(); got != admission.StepBytes {
				t.Errorf("%d bytes were read in one turn, want %d", got, admission.StepBytes)
			}

			<-h.admission.RefusedBodies
			synctest.Wait()
			if w.Code != http.StatusRequestEntityTooLarge || body.Len() != wantUnread {
				t.Errorf("got status %d with %d bytes unread, want 413 with %d", w.Code, body.Len(), wantUnread)
			}
		})
	}
}
