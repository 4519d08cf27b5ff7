package access

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"
)

// A Token is what a policy says of a bearer token.
type Token struct {
	Principal string    // "": it is nobody's
	Expires   time.Time // zero: never
	Old       bool      // a rotation is replacing it
}

// Token looks a bearer token up. It may have expired.
func (p *Policy) Token(token string) Token {
	hash := Hash(token)
	name := p.tokens[hash]
	switch one := p.Principals[name]; {
	case one == nil:
		return Token{}
	case strings.EqualFold(hash, one.OldTokenHash):
		return Token{name, one.OldTokenExpires, true}
	default:
		return Token{name, one.TokenExpires, false}
	}
}

// ByToken is whose bearer token this is; "": nobody's, or it has expired.
func (p *Policy) ByToken(token string) (principal string) {
	if t := p.Token(token); !Expired(t.Expires) {
		return t.Principal
	}
	return ""
}

// Expired says whether this machine's wall clock has reached a token's expiry. Zero is never.
func Expired(expires time.Time) bool { return !expires.IsZero() && !time.Now().Before(expires) }

// NewToken makes a bearer token.
func NewToken() string { return "fp_" + rand.Text() }

// Hash is how a token is stored.
func Hash(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}
