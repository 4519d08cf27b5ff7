package push

import (
	"crypto/x509"
	"encoding/pem"
	"net"
	"reflect"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"

	"fencepost/httpapi/access"
)

const (
	configFile      = "fencepost.yaml"
	permissionsFile = "auth.yaml"
)

// isSample recognizes fencepost.yaml and backup.yaml as the packages up to version 0.2.0 have installed them.
func isSample(checksum string) bool {
	return slices.Contains([]string{
		"147ae738c536fcfe00d7e299476a5b647e553daa8486ce390feb45fa47b0dd0e",
		"042efd9d0b9eaad9dea2d41a5125b33e552f302776e1eaca232bd6c11abc2fad",
		"98b8545da0472053cf0fd3d4fbaa9a475c22a63737874a08029e279e095c03bd",
	}, checksum)
}

// serverConfig is the settings of a node that a push looks at.
type serverConfig struct {
	Name      string `yaml:"name"`
	HTTPAddr  string `yaml:"http-addr"`
	ProbeAddr string `yaml:"probe-addr"`
	DataDir   string `yaml:"data-dir"`
}

// parseConfig leaves empty what it can't read.
func parseConfig(text []byte) serverConfig {
	var top struct{ Server serverConfig }
	_ = yaml.Unmarshal(text, &top)
	return top.Server
}

// listenPort is 0 if the configuration has none.
func (c serverConfig) listenPort() int {
	_, text, _ := net.SplitHostPort(c.HTTPAddr)
	port, _ := strconv.Atoi(text)
	return port
}

// sameSettings says whether a running node would do the same with either configuration. Only a
// node that starts looks at peers, expect and join-only.
func sameSettings(a, b []byte) bool {
	settings := func(text []byte) (top map[string]any) {
		_ = yaml.Unmarshal(text, &top) // a damaged file differs from the directory's, which is valid
		server, _ := top["server"].(map[string]any)
		delete(server, "peers")
		delete(server, "expect")
		delete(server, "join-only")
		return top
	}
	return reflect.DeepEqual(settings(a), settings(b))
}

// parsePolicy returns nil for a file that is missing or damaged.
func parsePolicy(text []byte) *access.Policy {
	var policy access.Policy
	if yaml.Unmarshal(text, &policy) != nil || policy.NodeSecret == "" {
		return nil
	}
	return &policy
}

// secretsIn lists the node secrets of a permissions file, oldest first.
func secretsIn(text []byte) []string {
	if policy := parsePolicy(text); policy != nil {
		return policy.NodeSecrets()
	}
	return nil
}

// certificatesIn skips what is damaged.
func certificatesIn(text []byte) (all []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, cert)
		}
	}
	return all
}

// issuerOf finds the CA that has signed a certificate file; nil: none has. It ignores validity
// periods, because a push must be able to replace what has expired.
func issuerOf(certificate []byte, cas []*x509.Certificate) *x509.Certificate {
	if chain := certificatesIn(certificate); len(chain) > 0 {
		return signerOf(chain[0], cas)
	}
	return nil
}

func signerOf(cert *x509.Certificate, cas []*x509.Certificate) *x509.Certificate {
	for _, ca := range cas {
		if cert.CheckSignatureFrom(ca) == nil {
			return ca
		}
	}
	return nil
}

// without returns the certificates that are not among others.
func without(all, others []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(all), func(c *x509.Certificate) bool { return slices.ContainsFunc(others, c.Equal) })
}
