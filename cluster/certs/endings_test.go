package certs

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
	"time"
)

func TestEndingsSayWhatExpires(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	const year = 365 * day
	certificate := func(name string, life, left time.Duration) *x509.Certificate {
		return &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, RawSubject: []byte(name), RawIssuer: []byte("ca"), RawSubjectPublicKeyInfo: []byte(name),
			NotBefore: now.Add(left - life), NotAfter: now.Add(left),
		}
	}
	goodCA, goodLeaf := certificate("ca", 10*year, 5*year), certificate("n1", year, year/2)
	for _, tt := range []struct {
		name     string
		leaf, ca *x509.Certificate
		others   []*x509.Certificate // CAs of clients
		want     string
	}{
		{"all is well", goodLeaf, goodCA, nil, ""},
		{"two hours", certificate("n1", year, 2*time.Hour), goodCA, nil, "the raft certificate expires in 2 hours, at 2030-01-01 02:00 UTC"},
		{"three weeks", certificate("n1", year, 21*day), goodCA, nil, "expires in 21 days"},
		{"renewed in time", certificate("n1", 90*day, 29*day), goodCA, nil, ""},
		{"a short life", certificate("n1", time.Hour, time.Hour), goodCA, nil, "expires in 60 min"},
		{"expired", certificate("n1", year, -time.Hour), goodCA, nil, "the raft certificate expired at"},
		{"too early", certificate("n1", year, 2*year), goodCA, nil, "not valid before"},
		{"the CA first", goodLeaf, certificate("ca", 10*year, 3*day), nil, "the CA of the raft certificate expires in 3 days"},
		{"with its CA", certificate("n1", year, 3*day), certificate("ca", 10*year, 3*day), nil, "the CA of the raft certificate"},
		{"a CA of clients", goodLeaf, goodCA, []*x509.Certificate{certificate("jobs", year, 3*day)}, `the CA "jobs"`},
		{"a renewed CA", goodLeaf, goodCA, []*x509.Certificate{certificate("ca", year, 3*day)}, ""},
	} {
		have := &certSet{
			ownCert: &tls.Certificate{Leaf: tt.leaf}, validFrom: tt.leaf.NotBefore, validUntil: chainsExpiry([][]*x509.Certificate{{tt.leaf, tt.ca}}),
			serverCAs: []*x509.Certificate{tt.ca}, clientCAs: append(tt.others, tt.ca),
		}
		s := &Source{Options: Options{Use: "raft", Now: func() time.Time { return now }}}
		s.current.Store(have)
		got := s.Endings()
		if tt.want == "" && len(got) > 0 || tt.want != "" && (len(got) != 1 || !strings.Contains(got[0], tt.want)) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
