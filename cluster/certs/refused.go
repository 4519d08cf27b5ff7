package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"strings"
	"sync"
	"time"
)

const (
	// failureLogInterval is the minimum interval between two log lines about the same host and the same kind of
	// failure.
	failureLogInterval = time.Minute
	maxFailureLines    = 64 // the most lines that are logged within that interval, for all hosts together
)

// failureLog logs failed TLS handshakes. Each line has a field "check", which is a short name for the kind of failure,
// such as "expired" or "wrong name". failureLog limits the rate of those lines, so that they can't flood the log.
type failureLog struct {
	Options // the Source's options, for the logger, the clock (Now), and the Source's purpose (Use)

	mu       sync.Mutex           // guards loggedAt
	loggedAt map[string]time.Time // when each pair of host and check was last logged
}

// logFailure logs a handshake with peer that failed with err, subject to the rate limit.
func (r *failureLog) logFailure(peer string, err error) {
	check, detail := r.classify(err)
	r.report(peer, check, detail)
}

// report logs a failure that is already classified, subject to the rate limit. The limit ignores the peer's port.
func (r *failureLog) report(peer, check, detail string) {
	if r.shouldLog(HostOf(peer) + " " + check) {
		r.Logger.Warn("a TLS connection was refused", "use", r.Use, "peer", peer, "check", check, "detail", detail)
	}
}

// shouldLog reports whether the rate limit allows a line now, and if so, counts that line. key consists of the peer's
// host and the check.
func (r *failureLog) shouldLog(key string) bool {
	now := r.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.loggedAt, func(_ string, at time.Time) bool { return now.Sub(at) >= failureLogInterval })
	if _, logged := r.loggedAt[key]; logged || len(r.loggedAt) >= maxFailureLines {
		return false
	}
	r.loggedAt[key] = now
	return true
}

// classify returns the short name of a handshake's failure, and a human-readable explanation.
func (r *failureLog) classify(err error) (check, detail string) {
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	var record tls.RecordHeaderError
	var op *net.OpError
	// x509 also gives the reason Expired for a certificate that is not yet valid, so the first case tests for that.
	switch now := r.Now(); {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired && now.Before(invalid.Cert.NotBefore):
		return "not yet valid", fmt.Sprintf("the certificate of %s is valid from %s on, and the clock here says %s: one of the two clocks may be wrong",
			invalid.Cert.Subject, formatTime(invalid.Cert.NotBefore), formatTime(now))
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return "expired", fmt.Sprintf("the certificate of %s was valid until %s, and the clock here says %s",
			invalid.Cert.Subject, formatTime(invalid.Cert.NotAfter), formatTime(now))
	case errors.As(err, &unknown):
		return "unknown authority", err.Error()
	case errors.As(err, &name):
		return "wrong name", err.Error()
	case errors.As(err, &record):
		return "no TLS", "the other side does not speak TLS: " + err.Error()
	case errors.As(err, &op) && op.Op == "remote error": // the peer sent a TLS alert
		return "refused by the other side", err.Error()
	}
	return "handshake", err.Error()
}

// handshakePrefix begins the line that net/http logs for a failed handshake. net/http reports such failures in no
// other way.
const handshakePrefix = "http: TLS handshake error from "

// ErrorLog returns a logger for http.Server.ErrorLog. It logs the HTTP server's failed TLS handshakes through the
// Source's failureLog, with the rate limit. It passes all other lines to fallback, or discards them if fallback is nil.
func (s *Source) ErrorLog(fallback *log.Logger) *log.Logger {
	if fallback == nil {
		fallback = log.New(io.Discard, "", 0)
	}
	return log.New(serverLog{&s.failures, fallback}, "", 0)
}

// serverLog is the writer behind ErrorLog. Each Write gets one line of net/http's log.
type serverLog struct {
	failures *failureLog
	fallback *log.Logger
}

func (l serverLog) Write(line []byte) (int, error) {
	text := strings.TrimSuffix(string(line), "\n")
	// The line for a failed handshake is handshakePrefix, the peer's address, ": ", and the reason.
	peer, reason, ok := strings.Cut(strings.TrimPrefix(text, handshakePrefix), ": ")
	// Pass the line on if it has another form, or if its reason is not a TLS error. The latter happens, for example,
	// when a port check connects and disconnects immediately.
	if !ok || !strings.HasPrefix(text, handshakePrefix) || !strings.Contains(reason, "tls: ") {
		l.fallback.Print(text)
		return len(line), nil
	}
	// The reason serves as the check. For an expired certificate, it includes the current time. Cut that off, so that
	// the rate limit recognizes repeated failures.
	check, _, _ := strings.Cut(reason, ": current time ")
	l.failures.report(peer, check, reason)
	return len(line), nil
}
