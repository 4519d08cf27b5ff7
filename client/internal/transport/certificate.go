package transport

import (
	"crypto/tls"
	"errors"
	"net"
)

// CertificateRefused reports whether err means that the server refused the client's TLS certificate, or required one
// that the client lacks. With TLS 1.3, this error arrives after the client has finished its part of the handshake, and
// may have sent the request. Even so, the server has not processed the request.
func CertificateRefused(err error) bool {
	var op *net.OpError
	if !errors.As(err, &op) || op.Op != "remote error" {
		return false
	}
	// A "remote error" is a TLS alert from the server. crypto/tls does not export the type of an alert received over
	// TCP, so compare its text with that of tls.AlertError. The alerts are: bad (42), unsupported (43), revoked (44),
	// expired (45) and unknown (46) certificate, unknown CA (48), access denied (49), and certificate required (116).
	for _, alert := range []tls.AlertError{42, 43, 44, 45, 46, 48, 49, 116} {
		if op.Err.Error() == alert.Error() {
			return true
		}
	}
	return false
}
