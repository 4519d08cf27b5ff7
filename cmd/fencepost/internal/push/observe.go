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

// Running nodes reload their certificates and permissions automatically. This file asks a node's API which files the
// node is using, so that a push can confirm that the installed files have taken effect.

const (
	pollInterval   = 500 * time.Millisecond
	requestTimeout = 5 * time.Second
)

// observe finds out whether the node runs, and whether it uses the files on its machine. It updates these fields:
//   - n.running, and n.status, which is the node's answer or nil.
//   - n.filesUnconfirmed: why a running node is not known to use its files, or nil.
//   - n.failure: the error from reading the state of the node's process over ssh, or nil.
func (n *node) observe(ctx context.Context) {
	n.failure = n.readService()
	if n.failure != nil {
		return
	}
	n.status = nil
	n.filesUnconfirmed = nil
	n.running = n.machine.service.running()
	// There is no node secret with which to ask.
	if n.neverInstalled() {
		return
	}
	status, served, err := n.askStatus(ctx)
	if err != nil {
		if n.running {
			n.filesUnconfirmed = fmt.Errorf("runs, but its API at %s does not say what it uses: %w", n.API(), err)
		}
		return
	}
	n.status, n.running = status, true // a node in a container may answer without a socket on its host
	n.filesUnconfirmed = n.checkUsesFiles(status, served)
}

// checkUsesFiles returns nil if the node uses the permissions and TLS files on its machine, and otherwise an error that
// describes the difference. served is the certificate that the node presented when it sent status.
func (n *node) checkUsesFiles(status *cluster.PeerStatus, served *x509.Certificate) error {
	if status.Name != n.Name {
		return fmt.Errorf("node %s answers at %s", status.Name, n.API())
	}
	// Condition.Files has an item for each kind of file that the node reloads: "permissions", "http" and "raft".
	if status.Condition == nil {
		return errors.New("does not report its files: upgrade it")
	}
	for _, f := range status.Condition.Files {
		if f.Rejected != "" {
			return fmt.Errorf("has rejected a file: %s", f.Rejected)
		}
	}
	const advice = "check that it runs with the pushed " + configFile
	if policy := parsePolicy(n.onMachine(permissionsFile)); policy == nil || status.Permissions != policy.Digest() {
		return errors.New("uses other permissions: " + advice)
	}
	if chain := certificatesIn(n.onMachine("api.crt")); len(chain) == 0 || !served.Equal(chain[0]) {
		return errors.New("shows another certificate: " + advice)
	}
	// Check the TLS files of both ports. portName is the port's name in the status, and name is the base name of its
	// files. bundle is the file of trusted CAs.
	for portName, name := range map[string]string{"http": "api", "raft": "raft"} {
		cert, bundle := n.machine.files[name+".crt"], n.machine.files[name+"-ca.crt"]
		i := slices.IndexFunc(status.Condition.Files, func(f cluster.ReloadedFile) bool { return f.Use == portName })
		if i < 0 || status.Condition.Files[i].Digest != certs.Digest(cert.content, bundle.content) { // no TLS, or other files
			return fmt.Errorf("uses another %s.crt or %[1]s-ca.crt: %s", name, advice)
		}
	}
	return nil
}

// askStatus returns the node's status, and the certificate that the node presented. It authenticates as other nodes
// do, with a node secret from the machine's permissions file, and tries each secret in that file. It does not use an
// admin's auth token, because the push may be about to replace that.
func (n *node) askStatus(ctx context.Context) (*cluster.PeerStatus, *x509.Certificate, error) {
	err := errors.New("its permissions file is not valid")
	for _, secret := range secretsIn(n.onMachine(permissionsFile)) {
		var body []byte
		var served *x509.Certificate
		if body, served, err = n.get(ctx, cluster.PeerStatusPath, signStatusRequest(secret, n.API())); err == nil {
			var status cluster.PeerStatus
			return &status, served, json.Unmarshal(body, &status)
		}
		if served == nil { // no answer, so another secret won't help
			break
		}
	}
	return nil, nil, err
}

// signStatusRequest returns the headers that sign a request for the status of the node at the address host.
func signStatusRequest(secret, host string) http.Header {
	const noClient = ""
	policy := access.Policy{NodeSecret: secret}
	proof := policy.Prove(access.Request{Method: http.MethodGet, Host: host, Target: cluster.PeerStatusPath}, noClient, nil)
	return http.Header{"Authorization": {"Fencepost-Node " + proof.Basic}, wire.HeaderSignatures: {proof.Extended}}
}

// checkReady returns nil if the node reports that it is ready, and otherwise the reason.
func (n *node) checkReady(ctx context.Context) error {
	_, _, err := n.get(ctx, "/readyz", http.Header{})
	return err
}

// get sends a GET request to the node's API on a new connection. It returns the body, and the certificate that the
// node presented. If the node answers with a status other than 200, get returns the certificate along with the error.
func (n *node) get(ctx context.Context, path string, header http.Header) ([]byte, *x509.Certificate, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+n.API()+path, nil)
	if err != nil {
		return nil, nil, err
	}
	request.Header = header
	client := http.Client{
		Timeout:       requestTimeout,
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

// tlsConfig returns the TLS configuration for requests to the node. It accepts any certificate that is signed by a CA
// in the folder or on the machine. The certificate may have expired, or be for the node's previous address, because
// the push may be needed to replace exactly such a certificate.
func (n *node) tlsConfig() *tls.Config {
	cas := slices.Concat(certificatesIn(n.Files["api-ca.crt"]), certificatesIn(n.onMachine("api-ca.crt")))
	config := &tls.Config{
		InsecureSkipVerify: true, // VerifyConnection checks the certificate instead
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

// repeatUntil polls done until it returns true, limit has passed, or ctx is done. When limit has passed, it calls
// done one last time.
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
