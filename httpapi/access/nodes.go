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

// clocksDiffer is by how much the clocks of two nodes may differ. What was overheard can be sent
// again for as long.
const clocksDiffer = time.Hour

// A Request is what a node signs of a request to another node. Whoever overhears it can't send
// another one, nor this one to another node.
type Request struct {
	Method, Host, Target string // Target: path and query
	Principal            string // in whose name; "": the node's own
}

// A Proof shows that a node sends a request: the secret itself is never sent.
type Proof struct {
	// Basic is made with the oldest secret, and is all that nodes of 0.1.0 send and check.
	Basic string
	// Extended has a signature by each secret, which also covers Client.
	Extended string
	// Client is the address from which the principal has sent the request; "": unknown.
	Client string
}

// Sign is the basic proof that a node sends a request with this body.
func (p *Policy) Sign(r Request, body []byte) string { return p.Prove(r, "", body).Basic }

// Prove signs a request with this body, which came from the address client.
func (p *Policy) Prove(r Request, client string, body []byte) Proof {
	at := strconv.FormatInt(time.Now().UnixMilli(), 10)
	sum := sha256.Sum256(body)
	digest := hex.EncodeToString(sum[:])
	secrets := p.NodeSecrets()
	signatures := make([]string, len(secrets))
	for i, secret := range secrets {
		signatures[i] = r.mac(secret, at, digest, client)
	}
	return Proof{at + "." + digest + "." + r.mac(secrets[0], at, digest), strings.Join(signatures, "."), client}
}

func (r Request) mac(secret string, more ...string) string {
	mac := hmac.New(sha256.New, []byte(secret))
	for _, part := range append([]string{r.Method, r.Host, r.Target, r.Principal}, more...) {
		fmt.Fprintf(mac, "%d:%s", len(part), part)
	}
	return hex.EncodeToString(mac.Sum(nil))
}

// Proven is what a valid Proof shows.
type Proven struct {
	Secret string        // the newest that both nodes have
	Client string        // "": it was not signed
	Body   io.ReadCloser // fails at its end if it is not the one that was signed
}

// Verify checks a basic proof. The body has to be read through the reader that it returns.
func (p *Policy) Verify(proof string, r Request, body io.ReadCloser) (io.ReadCloser, error) {
	proven, err := p.Check(Proof{Basic: proof}, r, body)
	return proven.Body, err
}

var errNoNode = errors.New("the request is not from a node of this cluster")

// Check checks a proof. An extended part that is not valid is ignored: nodes of 0.1.0 pass on
// whatever their client has sent in its place.
func (p *Policy) Check(proof Proof, r Request, body io.ReadCloser) (Proven, error) {
	parts := strings.SplitN(proof.Basic, ".", 4)
	if len(parts) != 3 {
		return Proven{}, errNoNode
	}
	at, digest := parts[0], parts[1]
	proven := Proven{Secret: p.signer(strings.SplitN(proof.Extended, ".", maxSecrets), r, at, digest, proof.Client), Client: proof.Client}
	if proven.Secret == "" {
		proven = Proven{Secret: p.signer(parts[2:], r, at, digest)}
	}
	if proven.Secret == "" {
		return Proven{}, errNoNode
	}
	ms, err := strconv.ParseInt(at, 10, 64)
	if off := time.Since(time.UnixMilli(ms)).Abs(); err != nil || off > clocksDiffer {
		return Proven{}, fmt.Errorf("the clocks of the nodes differ by %s", off.Round(time.Minute))
	}
	proven.Body = &signedBody{ReadCloser: body, want: digest, sum: sha256.New()}
	return proven, nil
}

// signer is the newest secret that has made one of the signatures; "": none has.
func (p *Policy) signer(signatures []string, r Request, more ...string) string {
	for _, secret := range slices.Backward(p.NodeSecrets()) {
		want := []byte(r.mac(secret, more...))
		if slices.ContainsFunc(signatures, func(s string) bool { return hmac.Equal([]byte(s), want) }) {
			return secret
		}
	}
	return ""
}

type signedBody struct {
	io.ReadCloser
	want string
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
