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

// This file is the handshake in which both sides of a connection prove that they know the node secret. Neither sends
// the secret: each answers the other's random challenge with an HMAC. So a stranger who listens at a dead node's
// address learns nothing, and an overheard proof is useless on another connection. There are three messages:
//
//  1. The dialer sends its challenge.
//  2. The listener sends its challenge and its proof.
//  3. The dialer sends its proof.
//
// The parameter greeting is a string that both sides know, and that the proofs cover. It has the cluster's id and the
// listener's address, so a proof is useless in another cluster or at another node.
//
// While the secret is being replaced, a node has several, which are passed as secrets, oldest first. The listener has
// to choose one before it has seen a proof. So the dialer's challenge ends with a hint (a short HMAC) for each of its
// secrets, and the listener chooses the newest secret that both have. If no hint fits, it chooses the oldest.

const (
	challengeBytes = 32
	nonceBytes     = 16 // the random start of the dialer's challenge; the rest has room for hints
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

// hint returns a short HMAC by which the listener recognizes a secret. It proves nothing.
func hint(secret string, nonce []byte) []byte {
	return proof(secret, "", "hint", nonce, nil)[:hintBytes] // covers only the nonce: no greeting, no second challenge
}

// hintingChallenge returns the dialer's challenge: a random nonce, followed by a hint for each secret that fits.
func hintingChallenge(secrets []string) []byte {
	b := challenge()
	// Four hints fit after the nonce. Bytes that no hint overwrites stay random.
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

// proveAsDialer runs the dialer's side of the handshake, and returns the secret that both sides have proved.
func proveAsDialer(c io.ReadWriter, secrets []string, greeting string) (secret string, err error) {
	own := hintingChallenge(secrets)
	if _, err := c.Write(own); err != nil {
		return "", err
	}
	got := make([]byte, challengeBytes+sha256.Size) // the listener's challenge, followed by its proof
	if _, err := io.ReadFull(c, got); err != nil {
		return "", proofReadError(err)
	}
	theirs := got[:challengeBytes]
	for _, secret := range secrets { // find the secret that the listener has chosen
		if hmac.Equal(got[challengeBytes:], proof(secret, greeting, "listener", own, theirs)) {
			_, err := c.Write(proof(secret, greeting, "dialer", own, theirs))
			return secret, err
		}
	}
	return "", errSecret
}

// proveAsListener runs the listener's side of the handshake, and returns the secret that both sides have proved.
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
