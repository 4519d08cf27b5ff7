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
	// refusalEvery is how often the same refusal of the same host is told.
	refusalEvery = time.Minute
	maxRefusals  = 64 // lines in that time
)

// refusals tells which check a handshake failed, without a flood.
type refusals struct {
	Options

	mu       sync.Mutex           // guards told
	loggedAt map[string]time.Time // when each pair of host and check was last logged
}

func (r *refusals) note(peer string, err error) {
	check, detail := r.classify(err)
	r.report(peer, check, detail)
}

// report logs a failure that is already classified, subject to the rate limit. The limit ignores the peer's port.
func (r *refusals) report(peer, check, detail string) {
	if r.shouldLog(HostOf(peer) + " " + check) {
		r.Logger.Warn("a TLS connection was refused", "use", r.Use, "peer", peer, "check", check, "detail", detail)
	}
}

// shouldLog reports whether the rate limit allows a line now, and if so, counts that line. key consists of the peer's
// host and the check.
func (r *refusals) shouldLog(key string) bool {
	now := r.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.loggedAt, func(_ string, at time.Time) bool { return now.Sub(at) >= refusalEvery })
	if _, logged := r.loggedAt[key]; logged || len(r.loggedAt) >= maxRefusals {
		return false
	}
	r.loggedAt[key] = now
	return true
}

// classify returns the short name of a handshake's failure, and a human-readable explanation.
func (r *refusals) classify(err error) (check, detail string) {
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	var record tls.RecordHeaderError
	var op *net.OpError
	switch now := r.Now(); {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired && now.Before(invalid.Cert.NotBefore):
		return "not yet valid", fmt.Sprintf("the certificate of %s is valid from %s on, and the clock here says %s: one of the two clocks may be wrong",
			invalid.Cert.Subject, stamp(invalid.Cert.NotBefore), stamp(now))
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return "expired", fmt.Sprintf("the certificate of %s was valid until %s, and the clock here says %s",
			invalid.Cert.Subject, stamp(invalid.Cert.NotAfter), stamp(now))
	case errors.As(err, &unknown):
		return "unknown authority", err.Error()
	case errors.As(err, &name):
		return "wrong name", err.Error()
	case errors.As(err, &record):
		return "no TLS", "the other side does not speak TLS: " + err.Error()
	case errors.As(err, &op) && op.Op == "remote error":
		return "refused by the other side", err.Error()
	}
	return "handshake", err.Error()
}

// handshakePrefix begins net/http's line on a handshake that failed; it tells that in
// no other way.
const handshakePrefix = "http: TLS handshake error from "

// ErrorLog returns a logger for http.Server.ErrorLog. It logs the HTTP server's failed TLS handshakes through the
// Source's refusals, with the rate limit. It passes all other lines to fallback, or discards them if fallback is nil.
func (s *Source) ErrorLog(fallback *log.Logger) *log.Logger {
	if fallback == nil {
		fallback = log.New(io.Discard, "", 0)
	}
	return log.New(serverLog{&s.refused, fallback}, "", 0)
}

type serverLog struct {
	refused  *refusals
	fallback *log.Logger
}

func (l serverLog) Write(line []byte) (int, error) {
	text := strings.TrimSuffix(string(line), "\n")
	peer, reason, ok := strings.Cut(strings.TrimPrefix(text, handshakePrefix), ": ")
	// One that only connects and goes, as some do to see whether a port is open, is
	// none to speak of.
	if !ok || !strings.HasPrefix(text, handshakePrefix) || !strings.Contains(reason, "tls: ") {
		l.fallback.Print(text)
		return len(line), nil
	}
	check, _, _ := strings.Cut(reason, ": current time ")
	l.refused.report(peer, check, reason)
	return len(line), nil
}
