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

// This file parses the files that a push must understand: a node's configuration, its permissions and its
// certificates. A machine's files may be missing or damaged, so these functions return empty results instead of
// errors.

const (
	configFile      = "fencepost.yaml"
	permissionsFile = "auth.yaml"
)

// isSample reports whether checksum is that of a sample configuration file. Up to version 0.2.0, fencepost's operating
// system packages installed a sample fencepost.yaml and backup.yaml. A push treats an unedited sample like a missing
// file.
func isSample(checksum string) bool {
	return slices.Contains([]string{
		"147ae738c536fcfe00d7e299476a5b647e553daa8486ce390feb45fa47b0dd0e",
		"042efd9d0b9eaad9dea2d41a5125b33e552f302776e1eaca232bd6c11abc2fad",
		"98b8545da0472053cf0fd3d4fbaa9a475c22a63737874a08029e279e095c03bd",
	}, checksum)
}

// serverConfig holds the settings of a node that a push needs.
type serverConfig struct {
	Name      string `yaml:"name"`
	HTTPAddr  string `yaml:"http-addr"`
	ProbeAddr string `yaml:"probe-addr"`
	DataDir   string `yaml:"data-dir"`
}

// parseConfig parses the section 'server' of a configuration. Settings that it can't parse stay empty.
func parseConfig(text []byte) serverConfig {
	var top struct{ Server serverConfig }
	_ = yaml.Unmarshal(text, &top)
	return top.Server
}

// listenPort returns the port on which the API listens, or 0 if the configuration names none.
func (c serverConfig) listenPort() int {
	_, text, _ := net.SplitHostPort(c.HTTPAddr)
	port, _ := strconv.Atoi(text)
	return port
}

// sameSettings reports whether a running node would behave the same with either configuration. It ignores peers,
// expect and join-only, which matter only while a node starts.
func sameSettings(a, b []byte) bool {
	settings := func(text []byte) (top map[string]any) {
		_ = yaml.Unmarshal(text, &top) // a damaged file then differs from the folder's, which is valid
		server, _ := top["server"].(map[string]any)
		delete(server, "peers")
		delete(server, "expect")
		delete(server, "join-only")
		return top
	}
	return reflect.DeepEqual(settings(a), settings(b))
}

// parsePolicy parses a permissions file. It returns nil if the file is missing or damaged.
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

// certificatesIn returns the certificates in a PEM file, and skips damaged ones.
func certificatesIn(text []byte) (all []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, cert)
		}
	}
	return all
}

// issuerOf returns the CA among cas that has signed the first certificate in a PEM file, or nil if none has. It
// ignores validity periods, because a push must be able to replace expired certificates.
func issuerOf(certificate []byte, cas []*x509.Certificate) *x509.Certificate {
	if chain := certificatesIn(certificate); len(chain) > 0 {
		return signerOf(chain[0], cas)
	}
	return nil
}

// signerOf returns the CA among cas that has signed cert, or nil.
func signerOf(cert *x509.Certificate, cas []*x509.Certificate) *x509.Certificate {
	for _, ca := range cas {
		if cert.CheckSignatureFrom(ca) == nil {
			return ca
		}
	}
	return nil
}

// without returns the certificates in all that are not in others.
func without(all, others []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(all), func(c *x509.Certificate) bool { return slices.ContainsFunc(others, c.Equal) })
}
