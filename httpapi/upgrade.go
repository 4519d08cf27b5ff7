package httpapi

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"fencepost/httpapi/internal/multiplex"
	"fencepost/httpapi/internal/problem"
)

// This file switches a connection from HTTP to another protocol: that of a stream, or of a trunk.

// checkUpgrade refuses a request that does not properly ask for an upgrade to protocol.
func checkUpgrade(r *http.Request, protocol string) error {
	switch {
	case !strings.EqualFold(r.Header.Get("Upgrade"), protocol) || r.Method != http.MethodGet || !r.ProtoAtLeast(1, 1):
		return problem.Invalid("Upgrade", "must be "+protocol+", in a GET; a proxy may have dropped it")
	case r.ContentLength != 0:
		return problem.Invalid("body", "must be empty")
	}
	return nil
}

// upgrade takes over the request's connection, and answers 101. It returns the connection, which the caller must close,
// and the reader of its input.
func (x *exchange) upgrade(protocol string) (net.Conn, io.Reader, error) {
	socket, buffered, err := http.NewResponseController(&x.w).Hijack()
	if err != nil {
		return nil, nil, problem.Invalid("Upgrade", "needs HTTP/1.1")
	}
	x.ticket.FreeSlot() // the connection needs no admission slot: each of its operations gets one
	// The answer is written by hand below, so record its status and time for the metrics here.
	x.w.code, x.w.began = http.StatusSwitchingProtocols, time.Now()
	header := x.w.Header()
	header["Connection"], header["Upgrade"] = []string{"Upgrade"}, []string{protocol}
	// Write errors are ignored: the first read then fails, too.
	_ = socket.SetWriteDeadline(time.Now().Add(multiplex.WriteBound))
	_, _ = buffered.WriteString("HTTP/1.1 101 Switching Protocols\r\n")
	_ = header.Write(buffered)
	_, _ = buffered.WriteString("\r\n")
	_ = buffered.Flush()
	// net/http may already have buffered the first input.
	firstBytes, _ := buffered.Peek(buffered.Reader.Buffered())
	return socket, io.MultiReader(bytes.NewReader(firstBytes), socket), nil
}
