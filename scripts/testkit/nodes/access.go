package nodes

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/testca"
)

// Access is what a client needs besides the URLs. New fills it in as the Config asks.
// A caller that gives the nodes a permissions file of its own sets Token itself.
type Access struct {
	TLS      *tls.Config // nil: plain HTTP
	CAFile   string      // the certificate of the CA that signed the API's certificates
	AuthFile string      // the permissions file
	Token    string      // the bearer token of the principal "admin", who may do everything
}

// authorities sign the certificates of the API and of Raft, which must not share a CA.
type authorities struct {
	api, raft *testca.Authority
	raftFile  string
}

func (c *Cluster) createAuthorities() (err error) {
	if c.ca.api, err = testca.NewAuthority(); err != nil {
		return err
	}
	if c.ca.raft, err = testca.NewAuthority(); err != nil {
		return err
	}
	c.TLS = &tls.Config{RootCAs: c.ca.api.Pool()}
	c.CAFile, c.ca.raftFile = filepath.Join(c.Dir, "api-ca.crt"), filepath.Join(c.Dir, "raft-ca.crt")
	if err := c.ca.api.WriteFile(c.CAFile); err != nil {
		return err
	}
	return c.ca.raft.WriteFile(c.ca.raftFile)
}

// issueCertificates returns the flags with which a node uses them.
func (c *Cluster) issueCertificates(name, host string) ([]string, error) {
	from, to := time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0)
	cert, key, err := c.ca.api.IssueFiles(c.Dir, "api-"+name, from, to, host, "localhost")
	if err != nil {
		return nil, err
	}
	raftCert, raftKey, err := c.ca.raft.IssueFiles(c.Dir, "raft-"+name, from, to, host)
	return []string{
		"--tls-cert", cert, "--tls-key", key, "--tls-ca", c.CAFile,
		"--raft-tls-cert", raftCert, "--raft-tls-key", raftKey, "--raft-tls-ca", c.ca.raftFile,
	}, err
}

// AddPrincipal runs 'fencepost auth add' with these flags, and returns the bearer token.
// Call it before Start: a node that runs takes some seconds to reload the file.
func (c *Cluster) AddPrincipal(name string, flags ...string) (token string, err error) {
	if c.AuthFile == "" {
		return "", fmt.Errorf("adding principal %s: Config.Permissions is not set", name)
	}
	var stderr strings.Builder
	cmd := exec.Command(c.config.Program, slices.Concat([]string{"auth", "add", name, "--auth-file", c.AuthFile}, flags)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("adding principal %s: %w: %s", name, err, stderr.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// ClientEnv is this process's environment, with the variables that make a client program
// use the cluster as the admin.
func (c *Cluster) ClientEnv() []string {
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints())
	if c.CAFile != "" {
		env = append(env, "FENCEPOST_TLS_CA="+c.CAFile)
	}
	if c.Token != "" {
		env = append(env, "FENCEPOST_AUTH_TOKEN="+c.Token)
	}
	return env
}
