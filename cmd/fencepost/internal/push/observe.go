package push

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

const (
	pollInterval = 500 * time.Millisecond
	requestLimit = 5 * time.Second
	// reloadTime is how long after a change a node has surely looked at its TLS files. It does so
	// every three seconds at the latest.
	reloadTime = 5 * time.Second
)

// observe finds out whether the node runs, and whether it uses the files on its machine.
func (n *node) observe(ctx context.Context) {
	n.failure = n.readService()
	if n.failure != nil {
		return
	}
	n.status = nil
	n.unconfirmed = nil
	n.running = n.machine.service.running()
	if n.isNew() {
		return
	}
	status, served, err := n.askStatus(ctx)
	if err != nil {
		if n.running {
			n.unconfirmed = fmt.Errorf("runs, but its API at %s does not say what it uses: %w", n.API(), err)
		}
		return
	}
	n.status, n.running = status, true // a node in a container may answer without a socket on its host
	n.unconfirmed = n.compare(status, served)
}

// compare says what the node uses in place of the files on its machine; nil: nothing.
func (n *node) compare(status *cluster.PeerStatus, served *x509.Certificate) error {
	if status.Name != n.Name {
		return fmt.Errorf("node %s answers at %s", status.Name, n.API())
	}
	if status.Condition == nil {
		return errors.New("is too old to report its files: upgrade it")
	}
	for _, f := range status.Condition.Files {
		if f.Rejected != "" {
			return fmt.Errorf("has rejected a file: %s", f.Rejected)
		}
	}
	const advice = "check that it runs with the pushed " + configFile
	if policy := parsePolicy(n.has(permissionsFile)); policy == nil || status.Permissions != policy.Digest() {
		return errors.New("uses other permissions: " + advice)
	}
	if chain := certificatesIn(n.has("api.crt")); len(chain) == 0 || !served.Equal(chain[0]) {
		return errors.New("shows another certificate: " + advice)
	}
	for use, name := range map[string]string{"http": "api", "raft": "raft"} {
		cert, bundle := n.machine.files[name+".crt"], n.machine.files[name+"-ca.crt"]
		i := slices.IndexFunc(status.Condition.Files, func(f cluster.ReloadedFile) bool { return f.Use == use })
		switch {
		case i >= 0 && status.Condition.Files[i].Digest == certs.Digest(cert.content, bundle.content):
		case i < 0 || status.Condition.Files[i].Digest != "":
			return fmt.Errorf("uses another %s.crt or %[1]s-ca.crt: %s", name, advice)
		case n.askedAt.Sub(cert.written) < reloadTime || n.askedAt.Sub(bundle.written) < reloadTime:
			// A node of version 0.2.0 has no digest. It only says whether it has rejected what is on disk.
			return errors.New("has not had the time to reload its certificates")
		}
	}
	return nil
}

// askStatus asks as the other nodes do, with the node secret. An admin's auth token would not do: the
// push may be about to replace it.
func (n *node) askStatus(ctx context.Context) (*cluster.PeerStatus, *x509.Certificate, error) {
	n.askedAt = time.Now()
	err := errors.New("its permissions file is not valid")
	for _, secret := range secretsIn(n.has(permissionsFile)) {
		policy := access.Policy{NodeSecret: secret}
		proof := policy.Sign(access.Request{Method: http.MethodGet, Host: n.API(), Target: cluster.PeerStatusPath}, nil)
		var body []byte
		var served *x509.Certificate
		if body, served, err = n.get(ctx, cluster.PeerStatusPath, "Fencepost-Node "+proof); err == nil {
			var status cluster.PeerStatus
			return &status, served, json.Unmarshal(body, &status)
		}
		if served == nil { // no answer, so another secret won't help
			break
		}
	}
	return nil, nil, err
}

// ready says why the node does not do its part in the cluster; nil: it does.
func (n *node) ready(ctx context.Context) error {
	_, _, err := n.get(ctx, "/readyz", "")
	return err
}

// get makes a request on a new connection, and also returns the certificate that the node has shown.
func (n *node) get(ctx context.Context, path, authorization string) ([]byte, *x509.Certificate, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+n.API()+path, nil)
	if err != nil {
		return nil, nil, err
	}
	if authorization != "" {
		request.Header.Set("Authorization", authorization)
	}
	client := http.Client{
		Timeout:       requestLimit,
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: n.tlsConfig(), DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, nil, errors.Unwrap(err) // without the URL
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, 1<<20))
	if err == nil && response.StatusCode != http.StatusOK {
		var problem wire.Problem
		_ = json.Unmarshal(body, &problem) // the status alone will do
		err = errors.New(strings.TrimSpace(response.Status + " " + problem.Detail))
	}
	return body, response.TLS.PeerCertificates[0], err
}

// tlsConfig accepts a certificate from a CA of the folder or of the machine. It may have expired, or
// be for the node's previous address: replacing it is what the push is for.
func (n *node) tlsConfig() *tls.Config {
	cas := slices.Concat(certificatesIn(n.Files["api-ca.crt"]), certificatesIn(n.has("api-ca.crt")))
	config := &tls.Config{
		InsecureSkipVerify: true, // in favour of VerifyConnection
		VerifyConnection: func(state tls.ConnectionState) error {
			if signerOf(state.PeerCertificates[0], cas) == nil {
				return errors.New("its certificate is from an unknown CA")
			}
			return nil
		},
	}
	if pair, err := tls.X509KeyPair(n.Files["api.crt"], n.Files["api.key"]); err == nil {
		config.Certificates = []tls.Certificate{pair} // for a node with tls-client-ca
	}
	return config
}

// repeatUntil calls done until it returns true, or the time is up. The last call begins after that time.
func repeatUntil(ctx context.Context, limit time.Duration, done func() bool) {
	deadline := time.Now().Add(limit)
	for ticks := time.Tick(pollInterval); ; {
		last := time.Now().After(deadline)
		if done() || last {
			return
		}
		select {
		case <-ticks:
		case <-ctx.Done():
			return
		}
	}
}
