package setup

import (
	"crypto/x509"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
)

// This file handles the names for which certificates are valid. A node's certificates cover its own host, and the
// cluster's extra names (--extra-name), which are the same for all nodes.

// maxExtraNames keeps a certificate within what TLS libraries accept.
const maxExtraNames = 32

// parseExtraName validates and normalizes a host name, a wildcard such as *.example.com, or an IP address.
func parseExtraName(text string) (string, error) {
	host, wildcard := strings.CutPrefix(text, "*.")
	if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
		host = host[1 : len(host)-1]
	}
	_, ipErr := netip.ParseAddr(host)
	isIP := ipErr == nil
	if !isIP && strings.ContainsAny(host, ":/") {
		return "", fmt.Errorf("extra name %q: give only a host name or an IP address, without a port or https://", text)
	}
	host, err := canonicalHost(host)
	switch {
	case err != nil:
		return "", fmt.Errorf("extra name %q: %w", text, err)
	case !wildcard:
		return host, nil
	case isIP || !strings.Contains(host, "."): // such as *.10.0.0.1 or *.com
		return "", fmt.Errorf("extra name %q: a wildcard needs a domain of at least two parts, as in *.example.com", text)
	}
	return "*." + host, nil
}

// parseExtraNames parses a list of extra names, and drops duplicates.
func parseExtraNames(texts []string) ([]string, error) {
	var names []string
	for _, text := range texts {
		name, err := parseExtraName(text)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) > maxExtraNames {
		return nil, fmt.Errorf("certificates can have %d extra names, and these would have %d", maxExtraNames, len(names))
	}
	return names, nil
}

// changeExtraNames adds extra names to the state and removes others. Adding a name that is present, or removing one
// that is absent, is not an error, so the subcommand can be repeated.
func (p *plan) changeExtraNames(add, remove []string) error {
	removed, err := parseExtraNames(remove)
	if err != nil {
		return exit.UsageError(err)
	}
	for _, name := range removed {
		if !slices.Contains(p.ExtraNames, name) {
			p.warn("%s is not an extra name of this cluster", name)
		}
	}
	kept := slices.DeleteFunc(p.ExtraNames, func(name string) bool { return slices.Contains(removed, name) })
	p.ExtraNames, err = parseExtraNames(append(kept, add...))
	if err != nil {
		return exit.UsageError(err)
	}
	for _, name := range removed {
		if slices.Contains(p.ExtraNames, name) {
			return exit.UsageError(fmt.Errorf("the extra name %s is both added and removed", name))
		}
	}
	p.removedNames = removed
	return nil
}

// namesFor returns the names for which a node's certificates must be valid.
func (p *plan) namesFor(n Node) []string {
	if slices.Contains(p.ExtraNames, n.Host) {
		return p.ExtraNames
	}
	return append([]string{n.Host}, p.ExtraNames...)
}

// hasRightNames reports whether cert covers the node's host and all extra names, and no name that is being removed.
func (p *plan) hasRightNames(cert *x509.Certificate, n Node) bool {
	certNames := namesIn(cert)
	missing := func(name string) bool { return !slices.Contains(certNames, name) }
	// The node's own host stays in its certificate, even if it is removed as an extra name.
	stillPresent := func(name string) bool { return name != n.Host && slices.Contains(certNames, name) }
	return cert.VerifyHostname(n.Host) == nil && !slices.ContainsFunc(p.ExtraNames, missing) && !slices.ContainsFunc(p.removedNames, stillPresent)
}

// warnOfLostNames warns of each name that a node's old certificate has and its new one will lack, although the user did
// not ask to remove it. Names get lost in that way if cluster.yaml was lost, and was rebuilt without the extra names.
func (p *plan) warnOfLostNames(old *x509.Certificate, n Node) {
	if old == nil || old.VerifyHostname(n.Host) != nil { // the node is new, or is moving to another host
		return
	}
	for _, name := range namesIn(old) {
		if !slices.Contains(p.namesFor(n), name) && !slices.Contains(p.removedNames, name) {
			p.warn("the new certificates are not for %s: to keep that name, run: %s", name, initCommand(p.dir, "--extra-name "+display.Quoted(name)))
		}
	}
}

func namesIn(cert *x509.Certificate) []string {
	names := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}

func setNames(template *x509.Certificate, names []string) {
	for _, name := range names {
		if ip, err := netip.ParseAddr(name); err == nil {
			template.IPAddresses = append(template.IPAddresses, ip.AsSlice())
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
}
