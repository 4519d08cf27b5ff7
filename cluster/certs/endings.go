package certs

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"time"
)

// This file describes certificates that expire soon, which it calls endings. If Options.Host is set, a certSet's
// validUntil is the earliest expiry in the certificate's chain, so it can be before the certificate's own.

const day = 24 * time.Hour

// maxEndingCAs is the most client CAs that Endings reports.
const maxEndingCAs = 3

// Endings returns human-readable warnings, each with advice, about certificates that have expired or soon will. It
// covers this process's own certificate (also if it is not yet valid), the CAs in its chain, and the CAs against
// which clients are verified. It returns nil if the process has no certificate of its own.
func (s *Source) Endings() (problems []string) {
	loaded, now := s.current.Load(), s.Now()
	if loaded.ownCert == nil {
		return nil
	}
	leaf := loaded.ownCert.Leaf
	// caEndsFirst is true if a CA in the chain expires before the certificate, or if the certificate's issuer expires
	// at the same time. Renewing only the certificate won't help then.
	caEndsFirst := loaded.validUntil.Before(leaf.NotAfter) || slices.ContainsFunc(loaded.serverCAs, func(ca *x509.Certificate) bool {
		return ca.NotAfter.Equal(loaded.validUntil) && slices.Equal(ca.RawSubject, leaf.RawIssuer)
	})
	switch {
	case now.Before(loaded.validFrom):
		problems = append(problems, fmt.Sprintf("the %s certificate is not valid before %s. Check the clock", s.Use, formatTime(loaded.validFrom)))
	case !endsSoon(loaded.validFrom, loaded.validUntil, now): // nothing to report
	case caEndsFirst:
		problems = append(problems, fmt.Sprintf("the CA of the %s certificate %s. Replace the CA and then the certificates: see 'fencepost init ca --help'", s.Use, describeExpiry(loaded.validUntil, now)))
	default:
		problems = append(problems, fmt.Sprintf("the %s certificate %s. Renew it, which needs no restart: see 'fencepost init renew --help'", s.Use, describeExpiry(loaded.validUntil, now)))
	}
	reportedCAs := 0
	for _, ca := range loaded.clientCAs {
		// A CA's expiry is harmless if the file also has a later certificate for the same public key.
		renewed := slices.ContainsFunc(loaded.clientCAs, func(other *x509.Certificate) bool {
			return other.NotAfter.After(ca.NotAfter) && slices.Equal(other.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
		})
		// The warning above may have been about this same CA.
		alreadyReported := caEndsFirst && ca.NotAfter.Equal(loaded.validUntil) && len(problems) > 0
		if reportedCAs < maxEndingCAs && !renewed && !alreadyReported && endsSoon(ca.NotBefore, ca.NotAfter, now) {
			reportedCAs++
			problems = append(problems, fmt.Sprintf("the CA %q, which %s connections are checked against, %s. Replace the certificates that it has signed, and remove it",
				ca.Subject.CommonName, s.Use, describeExpiry(ca.NotAfter, now)))
		}
	}
	return problems
}

// endsSoon reports whether a certificate that is valid from begins to ends has expired, or is due for a warning.
//
// The warning period is normally the last 30 days. A short-lived certificate is renewed later than that, so it gets
// only the last quarter of its lifetime. But the period is at least 7 days, which is also the threshold of the
// Prometheus alert in deploy/alerts.yaml.
func endsSoon(begins, ends, now time.Time) bool {
	notice := max(7*day, min(30*day, ends.Sub(begins)/4))
	return ends.Sub(now) < notice
}

// describeExpiry returns a phrase such as "expires in 3 days, at ...". It rounds, so that nodes whose certificates
// were issued together report the same text.
func describeExpiry(ends, now time.Time) string {
	when := ends.UTC().Format("2006-01-02 15:04 UTC")
	switch left := ends.Sub(now); {
	case left < 0:
		return "expired at " + when
	case left < 100*time.Minute:
		return fmt.Sprintf("expires in %d min, at %s", left/time.Minute, when)
	case left < 2*day:
		return fmt.Sprintf("expires in %d hours, at %s", left.Round(time.Hour)/time.Hour, when)
	default:
		return fmt.Sprintf("expires in %d days, at %s", left.Round(day)/day, when)
	}
}

// certificatesIn returns the certificates in a PEM file that was already validated. It skips all other blocks.
func certificatesIn(text []byte) (list []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			list = append(list, c)
		}
	}
	return list
}
