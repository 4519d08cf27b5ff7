package transport

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

// Both sides of a connection prove that they know the secret, and neither sends it: each answers
// the other's random challenge. So whoever listens at a dead node's address learns nothing, and
// what was overheard is of no use for another connection.
//
// A node may have several secrets. The listener answers first, so the dialer's challenge ends with a
// hint at each of its secrets, and the listener takes the newest that both have. To nodes of 0.1.0
// the hints are random bytes, and they get the oldest secret.

const (
	challengeBytes = 32
	nonceBytes     = 16 // of the dialer's challenge; the rest has room for hints
	hintBytes      = 4
)

var errSecret = errors.New("the other side does not know the secret of this cluster's nodes")

// proofReadError explains why the other side's message could not be read. A timeout says nothing about secrets. A closed
// connection may mean that the other side has a different secret, but also that it has given up waiting.
func proofReadError(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("the other side did not answer the greeting in time: %w", err)
	}
	return fmt.Errorf("%w, or has hung up for another reason: %w", errSecret, err)
}

// proof returns the HMAC of the dialer's and the listener's challenges, the greeting, and the role of the side that
// proves. Without the role, one side could send back the other's own proof.
func proof(secret, greeting, role string, dialer, listener []byte) []byte {
	mac := hmac.New(sha256.New, []byte(secret))
	for _, part := range [][]byte{[]byte(role), dialer, listener, []byte(greeting)} {
		mac.Write(part)
	}
	return mac.Sum(nil)
}

func challenge() []byte {
	b := make([]byte, challengeBytes)
	rand.Read(b)
	return b
}

// hint only helps to choose a secret, and proves nothing.
func hint(secret string, nonce []byte) []byte {
	return proof(secret, "", "hint", nonce, nil)[:hintBytes]
}

func hintingChallenge(secrets []string) []byte {
	b := challenge()
	for i, secret := range secrets[:min(len(secrets), (challengeBytes-nonceBytes)/hintBytes)] {
		copy(b[nonceBytes+i*hintBytes:], hint(secret, b[:nonceBytes]))
	}
	return b
}

// hintedSecret returns the newest secret for which the challenge has a hint, or else the oldest secret.
func hintedSecret(secrets []string, challenge []byte) string {
	for _, secret := range slices.Backward(secrets) {
		if bytes.Contains(challenge[nonceBytes:], hint(secret, challenge[:nonceBytes])) {
			return secret
		}
	}
	return secrets[0]
}

func proveAsDialer(c io.ReadWriter, secrets []string, greeting string) (secret string, err error) {
	own := hintingChallenge(secrets)
	if _, err := c.Write(own); err != nil {
		return "", err
	}
	got := make([]byte, challengeBytes+sha256.Size)
	if _, err := io.ReadFull(c, got); err != nil {
		return "", proofReadError(err)
	}
	theirs := got[:challengeBytes]
	for _, secret := range secrets {
		if hmac.Equal(got[challengeBytes:], proof(secret, greeting, "listener", own, theirs)) {
			_, err := c.Write(proof(secret, greeting, "dialer", own, theirs))
			return secret, err
		}
	}
	return "", errSecret
}

func proveAsListener(c io.ReadWriter, secrets []string, greeting string) (secret string, err error) {
	theirs := make([]byte, challengeBytes)
	if _, err := io.ReadFull(c, theirs); err != nil {
		return "", proofReadError(err)
	}
	own, secret := challenge(), hintedSecret(secrets, theirs)
	if _, err := c.Write(append(own, proof(secret, greeting, "listener", theirs, own)...)); err != nil {
		return "", err
	}
	got := make([]byte, sha256.Size)
	if _, err := io.ReadFull(c, got); err != nil {
		return "", proofReadError(err)
	}
	if !hmac.Equal(got, proof(secret, greeting, "dialer", theirs, own)) {
		return "", errSecret
	}
	return secret, nil
}
