package permissions

import (
	"errors"
	"fmt"
	"time"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/access"
)

// A rotation replaces a credential in two steps, so that its users have time to switch. The first step adds a new
// credential, and keeps the current one valid as the "old" one. The second step, --finish, drops the old one. This
// file rotates a principal's auth token, and the node secret.

// A Rotation holds the flags of 'fencepost auth rotate'.
type Rotation struct {
	// A Deadline holds one time, in its field Time.
	Expires    Deadline // when the new token expires; zero means never
	KeepOld    Deadline // when the old token expires, unless its own expiry is earlier; zero sets no limit
	ReplaceNew bool     // replace the new token of an unfinished rotation, instead of beginning another
}

// Begin gives p a new auth token, and returns it. Normally p's current token becomes its old token, which stays valid
// until its own expiry or KeepOld, whichever comes first. name is the principal's name, for errors.
func (r Rotation) Begin(name string, p *access.Principal) (token string, err error) {
	switch {
	case p.TokenHash == "":
		return "", fmt.Errorf("%s has no token, but the certificate %q: issue a new certificate with that common name", name, p.Certificate)
	case r.ReplaceNew && p.OldTokenHash == "":
		return "", fmt.Errorf("%s has only one token: leave out --replace-new", name)
	case r.ReplaceNew || access.Expired(p.TokenExpires):
		// The current token is to be replaced, or has expired, so it is not kept. Any old token stays as it is.
	case oldTokenWorks(p):
		return "", fmt.Errorf("%s has two tokens already, and a third would end one that may be in use. "+
			"Drop the old one first with --finish; if the new one was lost, use --replace-new", name)
	default:
		p.OldTokenHash, p.OldTokenExpires = p.TokenHash, p.TokenExpires
	}
	keepUntil := r.KeepOld.Time
	shortensOldToken := p.OldTokenExpires.IsZero() || keepUntil.Before(p.OldTokenExpires)
	if !keepUntil.IsZero() && shortensOldToken {
		p.OldTokenExpires = keepUntil
	}
	// Drop an old token that has expired, as after --keep-old 0s.
	if !oldTokenWorks(p) {
		p.OldTokenHash, p.OldTokenExpires = "", time.Time{}
	}
	token = access.NewToken()
	p.TokenHash, p.TokenExpires = access.Hash(token), r.Expires.Time
	return token, nil
}

func oldTokenWorks(p *access.Principal) bool {
	return p.OldTokenHash != "" && !access.Expired(p.OldTokenExpires)
}

// RotationSummary returns the message to print after Begin. It says which tokens work, and for how long.
func RotationSummary(name string, p *access.Principal) string {
	text := fmt.Sprintf("%s has a new token, which %s. ", name, lifetime(p.TokenExpires))
	if p.OldTokenHash == "" {
		return text + "The old one no longer works."
	}
	return text + fmt.Sprintf("The old one %s; to drop it, run: fencepost auth rotate %s --finish", lifetime(p.OldTokenExpires), display.Quoted(name))
}

func lifetime(expires time.Time) string {
	if expires.IsZero() {
		return "does not expire"
	}
	return "expires at " + Timestamp(expires)
}

// FinishRotation drops a principal's old token.
func FinishRotation(name string, p *access.Principal) error {
	switch {
	case p.OldTokenHash == "":
		return fmt.Errorf("%s has no old token: there is no rotation to finish", name)
	case access.Expired(p.TokenExpires) && oldTokenWorks(p):
		return fmt.Errorf("the new token of %s has expired, so it would have none: get another with 'fencepost auth rotate'", name)
	}
	p.OldTokenHash, p.OldTokenExpires = "", time.Time{}
	return nil
}

// RotateSecret adds a new node secret, or with finish drops the old one.
func RotateSecret(p *access.Policy, finish bool) error {
	switch {
	case finish && p.OldNodeSecret == "":
		return errors.New("the file has no old_node_secret: there is no rotation to finish")
	case finish:
		p.OldNodeSecret = ""
	case p.OldNodeSecret != "":
		return errors.New("the file has two node secrets already: when all nodes have it, drop the old one with --finish")
	default:
		p.NodeSecret, p.OldNodeSecret = access.NewSecret(), p.NodeSecret
	}
	return nil
}
