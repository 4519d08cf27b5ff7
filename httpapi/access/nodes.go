package access

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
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

// Sign is the proof that a node sends a request with this body: the secret itself is never sent.
func (p *Policy) Sign(r Request, body []byte) string {
	at := strconv.FormatInt(time.Now().UnixMilli(), 10)
	sum := sha256.Sum256(body)
	digest := hex.EncodeToString(sum[:])
	return at + "." + digest + "." + p.mac(r, at, digest)
}

func (p *Policy) mac(r Request, at, digest string) string {
	mac := hmac.New(sha256.New, []byte(p.NodeSecret))
	for _, part := range []string{r.Method, r.Host, r.Target, r.Principal, at, digest} {
		fmt.Fprintf(mac, "%d:%s", len(part), part)
	}
	return hex.EncodeToString(mac.Sum(nil))
}

// Verify checks a proof. The body has to be read through the reader that it returns, which fails
// at its end if it is not the one that was signed.
func (p *Policy) Verify(proof string, r Request, body io.ReadCloser) (io.ReadCloser, error) {
	parts := strings.Split(proof, ".")
	if len(parts) != 3 || !hmac.Equal([]byte(parts[2]), []byte(p.mac(r, parts[0], parts[1]))) {
		return nil, errors.New("the request is not from a node of this cluster")
	}
	ms, err := strconv.ParseInt(parts[0], 10, 64)
	if off := time.Since(time.UnixMilli(ms)).Abs(); err != nil || off > clocksDiffer {
		return nil, fmt.Errorf("the clocks of the nodes differ by %s", off.Round(time.Minute))
	}
	return &signedBody{ReadCloser: body, want: parts[1], sum: sha256.New()}, nil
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
