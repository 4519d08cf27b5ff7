// Package survey asks nodes for their cluster.PeerStatus: a node's own account of itself, such as its name and the
// cluster to which it belongs. Normally only nodes ask each other for it. This package uses a node's credentials, but
// needs no running node of its own. The Helm chart's hook uses it to check a rollout. A server with --join-only uses
// it before it starts its node, to check that there is a cluster to join.
package survey

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"fencepost/cluster"
	"fencepost/cluster/certs"
)

const (
	answerTimeout  = 5 * time.Second
	maxAnswerBytes = 4 << 20
	retryPause     = 500 * time.Millisecond // between the rounds of Await
)

// Credentials are what a node uses to authenticate to its peers.
type Credentials struct {
	TLS  *certs.Source       // the node's certificate and CAs; nil uses Go's default TLS configuration
	Sign func(*http.Request) // proves that a request comes from a node; nil sends requests unsigned
}

// An Answer is the status of the node at URL, or in Err the reason why it could not be fetched.
type Answer struct {
	cluster.PeerStatus
	URL string
	Err error
}

// Await polls the nodes at urls in rounds. After each round it calls accept with the answers, in the order of urls,
// and it returns nil as soon as accept does. If accept still returns an error once timeout has passed, Await returns
// that error.
func (c Credentials) Await(ctx context.Context, urls []string, timeout time.Duration, accept func([]Answer) error) error {
	deadline := time.Now().Add(timeout)
	for {
		err := accept(c.askAll(ctx, urls))
		if err == nil || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retryPause):
		}
	}
}

// Formed returns nil if at least one of the nodes belongs to a cluster. It can be passed to Await as accept.
func Formed(answers []Answer) error {
	var reasons []string
	for _, a := range answers {
		switch {
		case a.Err != nil:
			reasons = append(reasons, a.Err.Error())
		case a.ClusterID == "": // the node belongs to no cluster yet
			reasons = append(reasons, a.URL+" has none")
		default:
			return nil
		}
	}
	return errors.New("no node answers that has a cluster (" + strings.Join(reasons, "; ") + ")")
}

// askAll asks all nodes concurrently, and waits at most answerTimeout for them.
func (c Credentials) askAll(ctx context.Context, urls []string) []Answer {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	answers := make([]Answer, len(urls))
	var wg sync.WaitGroup
	for i, url := range urls {
		wg.Go(func() {
			status, err := c.ask(ctx, url)
			answers[i] = Answer{PeerStatus: status, URL: url, Err: err}
		})
	}
	wg.Wait()
	return answers
}

func (c Credentials) ask(ctx context.Context, url string) (status cluster.PeerStatus, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(url, "/")+cluster.PeerStatusPath, nil)
	if err != nil {
		return status, err
	}
	if c.Sign != nil {
		c.Sign(req)
	}
	transport := &http.Transport{DisableKeepAlives: true}
	if c.TLS != nil {
		transport.TLSClientConfig = c.TLS.ClientConfig()
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return status, fmt.Errorf("%s: %w", url, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		// node_secret, in the permissions file, is the secret with which Sign proves that a request comes from a
		// node.
		return status, fmt.Errorf("%s answered %s: its node_secret or its use of TLS may differ", url, resp.Status)
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxAnswerBytes)).Decode(&status); err != nil {
		return cluster.PeerStatus{}, fmt.Errorf("reading the answer of %s: %w", url, err)
	}
	return status, nil
}
