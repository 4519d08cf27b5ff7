package access

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file lets a node prove to another that a request comes from a node of their cluster. The sender signs the
// request with an HMAC, keyed by the node secret that they share. During a rotation, a node has several secrets, which
// Policy.NodeSecrets lists oldest first. The sender signs with each, and one secret in common is enough.

// maxClockSkew is how far a signature's time may be from the receiver's wall clock. So it is also how long an
// eavesdropper can replay a signed request.
const maxClockSkew = time.Hour

// A Request holds the parts of an HTTP request that a node signs, in addition to the body and the time. So an
// eavesdropper can't use the signature for another request, or at another node.
type Request struct {
	Method, Host, Target string // Target is the path with the query
	Principal            string // on whose behalf the node sends the request; empty if on its own
}

// A Proof shows that a node has sent a request, without revealing the node secret. Its fields travel in HTTP headers.
type Proof struct {
	// Basic is "time.bodyHash.signature", signed with the oldest secret.
	Basic string
	// Extended has one signature for each secret, separated by dots. These signatures also cover Client.
	Extended string
	// Client is the address from which the principal sent the request, or empty if that is unknown.
	Client string
}

// Prove signs a request and its body. client is the address from which a forwarded request came, or empty.
func (p *Policy) Prove(r Request, client string, body []byte) Proof {
	signedAt := strconv.FormatInt(time.Now().UnixMilli(), 10)
	sum := sha256.Sum256(body)
	bodyHash := hex.EncodeToString(sum[:])
	secrets := p.NodeSecrets()
	signatures := make([]string, len(secrets))
	for i, secret := range secrets {
		signatures[i] = r.mac(secret, signedAt, bodyHash, client)
	}
	// The fields are Basic, whose signature doesn't cover client, then Extended and Client.
	return Proof{signedAt + "." + bodyHash + "." + r.mac(secrets[0], signedAt, bodyHash), strings.Join(signatures, "."), client}
}

// mac returns the HMAC of r's fields and of more. Each part is prefixed with its length, so that different lists of
// parts never yield the same input.
func (r Request) mac(secret string, more ...string) string {
	input := make([]byte, 0, 256)
	for _, part := range append([]string{r.Method, r.Host, r.Target, r.Principal}, more...) {
		input = strconv.AppendInt(input, int64(len(part)), 10)
		input = append(append(input, ':'), part...)
	}
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(input)
	return hex.EncodeToString(mac.Sum(nil))
}

// Proven is the result of checking a valid Proof.
type Proven struct {
	Secret string        // the newest secret that this node accepts and the sender has signed with
	Client string        // Proof.Client; empty unless a valid signature covers it
	Body   io.ReadCloser // the request's body; reading fails at the end if it is not the body that was signed
}

var errNoNode = errors.New("the request is not from a node of this cluster")

// Check verifies the proof of a request. The body is only verified as the caller reads Proven.Body to its end.
//
// If proof.Extended is not valid, Check falls back to proof.Basic instead of failing. 'fencepost init push' of 0.13.0
// and older sends only that.
func (p *Policy) Check(proof Proof, r Request, body io.ReadCloser) (Proven, error) {
	parts := strings.SplitN(proof.Basic, ".", 4) // time, body hash and signature; a fourth part is an error
	if len(parts) != 3 {
		return Proven{}, errNoNode
	}
	signedAt, bodyHash := parts[0], parts[1]
	// Try the signatures in Extended first. No node has more than maxSecrets secrets, so no more are split off.
	proven := Proven{Secret: p.signingSecret(strings.SplitN(proof.Extended, ".", maxSecrets), r, signedAt, bodyHash, proof.Client), Client: proof.Client}
	if proven.Secret == "" {
		// Fall back to the signature in Basic. It doesn't cover Client, which therefore stays empty.
		proven = Proven{Secret: p.signingSecret(parts[2:], r, signedAt, bodyHash)}
	}
	if proven.Secret == "" {
		return Proven{}, errNoNode
	}
	ms, err := strconv.ParseInt(signedAt, 10, 64)
	if skew := time.Since(time.UnixMilli(ms)).Abs(); err != nil || skew > maxClockSkew {
		return Proven{}, fmt.Errorf("the clocks of the nodes differ by %s", skew.Round(time.Minute))
	}
	proven.Body = &signedBody{ReadCloser: body, want: bodyHash, sum: sha256.New()}
	return proven, nil
}

// signingSecret returns the newest of p's secrets with which one of the signatures was made, or "" if there is none.
// The signed data are r's fields, followed by the strings in more.
func (p *Policy) signingSecret(signatures []string, r Request, more ...string) string {
	for _, secret := range slices.Backward(p.NodeSecrets()) {
		want := []byte(r.mac(secret, more...))
		if slices.ContainsFunc(signatures, func(s string) bool { return hmac.Equal([]byte(s), want) }) {
			return secret
		}
	}
	return ""
}

// signedBody hashes a body as it is read, and returns an error instead of io.EOF if the hash is not the signed one.
type signedBody struct {
	io.ReadCloser
	want string // the signed SHA-256, in hex
	sum  hash.Hash
}

func (b *signedBody) Read(into []byte) (int, error) {
	n, err := b.ReadCloser.Read(into)
	b.sum.Write(into[:n])
	if err == io.EOF && hex.EncodeToString(b.sum.Sum(nil)) != b.want {
		return n, errors.New("the body is not the one that the node has sent")
	}
	return n, err
}
