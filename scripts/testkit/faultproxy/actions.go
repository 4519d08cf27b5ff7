package faultproxy

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"fencepost/httpapi/wire"
)

// An Action handles a request in place of the node.
type Action func(*Exchange)

// Pass relays the request and its answer. It is what happens without a fault.
func Pass(x *Exchange) {
	if x.URL.Path == "/v1/watch" || x.URL.Path == "/v1/mirror" {
		x.Stream(func([]byte) bool { return false })
		return
	}
	x.Reply(x.Ask(x.Context()))
}

// Reset closes the connection without an answer, and does not return.
// The node gets the request only if the test sends it later, with [Exchange.Ask].
func Reset(*Exchange) { panic(http.ErrAbortHandler) }

// Hang stays silent until the client hangs up.
func Hang(x *Exchange) {
	<-x.Context().Done()
	Reset(x)
}

// Trickle sends an answer that never ends, and is never silent for long.
func Trickle(x *Exchange) {
	for x.Context().Err() == nil {
		io.WriteString(x.w, " ")
		http.NewResponseController(x.w).Flush()
		time.Sleep(100 * time.Millisecond)
	}
}

// After lets the node apply the request, and then takes the action instead of replying.
func After(action Action) Action {
	return func(x *Exchange) {
		x.Ask(x.Context())
		action(x)
	}
}

// Delay passes the request on after a while, unless the client has hung up by then.
func Delay(d time.Duration) Action {
	return func(x *Exchange) {
		select {
		case <-time.After(d):
			Pass(x)
		case <-x.Context().Done():
			Reset(x)
		}
	}
}

// LoseOneSuccess loses the first answer that is a 200, and passes all others.
func LoseOneSuccess() Action {
	var lost atomic.Bool
	return func(x *Exchange) {
		answer := x.Ask(x.Context())
		if answer.Status == http.StatusOK && lost.CompareAndSwap(false, true) {
			Reset(x)
		}
		x.Reply(answer)
	}
}

// Duplicate sends the request twice at once. The client gets the later answer.
func Duplicate(x *Exchange) {
	answers := make(chan *Answer, 2)
	for range 2 {
		go func() { answers <- x.Ask(x.Context()) }()
	}
	<-answers
	x.Reply(<-answers)
}

// Refuse answers with an error code, as a node would.
func Refuse(code wire.Code) Action {
	status, title := code.HTTP()
	body, err := json.Marshal(wire.Problem{Status: status, Code: code, Title: title, Detail: "injected"})
	if err != nil {
		panic(err)
	}
	header := http.Header{"Content-Type": {wire.ContentTypeProblem}, wire.HeaderNode: {"n1"}}
	return func(x *Exchange) { x.Reply(&Answer{Status: status, Header: header, Body: body}) }
}

// ErrorPage answers as a load balancer would. Like some, it quotes the request's credentials.
func ErrorPage(status int) Action {
	return func(x *Exchange) {
		page := fmt.Sprintf("<html>%s. You sent: %s</html>", http.StatusText(status), x.Header.Get("Authorization"))
		x.Reply(&Answer{Status: status, Header: http.Header{"Content-Type": {"text/html"}}, Body: []byte(page)})
	}
}
