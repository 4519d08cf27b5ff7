package nodes

import (
	"crypto/tls"
	"time"
)

// ProxyTLS returns the TLS configuration for a proxy at this host, which the cluster's clients trust
// as they trust a node. It is nil without Config.TLS.
func (c *Cluster) ProxyTLS(host string) (*tls.Config, error) {
	if !c.config.TLS {
		return nil, nil
	}
	from, to := time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0)
	cert, key, err := c.ca.api.IssueFiles(c.Dir, "proxy-"+host, from, to, host)
	if err != nil {
		return nil, err
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{Certificates: []tls.Certificate{pair}}, nil
}
