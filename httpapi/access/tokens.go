package access

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"
)

// A Token is what a policy knows about an auth token.
type Token struct {
	Principal string    // whose auth token it is; empty if it is unknown
	Expires   time.Time // zero means never
	Old       bool      // whether it is the old auth token of a rotation
}

// Token looks up an auth token, and returns the zero Token if it is unknown. It does not check the expiry.
func (p *Policy) Token(token string) Token {
	hash := Hash(token)
	name := p.nameByTokenHash[hash]
	switch principal := p.Principals[name]; {
	case principal == nil:
		return Token{}
	case strings.EqualFold(hash, principal.OldTokenHash):
		return Token{Principal: name, Expires: principal.OldTokenExpires, Old: true}
	default:
		return Token{Principal: name, Expires: principal.TokenExpires}
	}
}

// ByToken returns the principal of an auth token, or "" if the token is unknown or has expired.
func (p *Policy) ByToken(token string) (principal string) {
	if t := p.Token(token); !Expired(t.Expires) {
		return t.Principal
	}
	return ""
}

// Expired reports whether this machine's wall clock has reached expires. The zero time never expires.
func Expired(expires time.Time) bool { return !expires.IsZero() && !time.Now().Before(expires) }

// NewToken returns a random auth token.
func NewToken() string { return "fp_" + rand.Text() }

// Hash returns the SHA-256 of an auth token in hex, which is how the permissions file stores it.
func Hash(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}
