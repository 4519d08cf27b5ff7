package certs

import (
	"fmt"
	"time"
)

// This file warns before this process's certificate expires, and reports when it is no longer fit for use.

// handOverMargin is how early CheckValidity reports a certificate as about to expire. That gives a leader time to
// hand over leadership while its connections still work.
const handOverMargin = 10 * time.Second

// warning records the last expiry warning that was logged, so that each is logged only once.
type warning struct {
	expiry time.Time // the expiry time that the warning was about
	stage  int       // how many of the warningThresholds that warning had reached; 0 if none was logged
}

// warningThresholds returns how long before the expiry each warning is logged. The last, 0, is the expiry itself.
func warningThresholds() []time.Duration {
	return []time.Duration{30 * 24 * time.Hour, 7 * 24 * time.Hour, 24 * time.Hour, 0}
}

// warnOfExpiry logs a warning each time that the certificate's remaining time falls below another threshold, and an
// error once the certificate has expired.
func (s *Source) warnOfExpiry(loaded *certSet, now time.Time) {
	// Start again if the certificate was replaced by one with another expiry.
	if !s.lastWarning.expiry.Equal(loaded.validUntil) {
		s.lastWarning = warning{expiry: loaded.validUntil}
	}
	left, stage := loaded.validUntil.Sub(now), 0
	lifetime, expired := loaded.validUntil.Sub(loaded.validFrom), left < 0
	for i, threshold := range warningThresholds() {
		// A threshold counts only if it is shorter than the certificate's whole lifetime.
		reached := left < threshold && threshold < lifetime
		if reached || expired {
			stage = i + 1
		}
	}
	if stage <= s.lastWarning.stage {
		return
	}
	s.lastWarning.stage = stage
	if expired {
		s.Logger.Error("the certificate has run out: others refuse this node; replace the files, no restart is needed (expired certificate)",
			"use", s.Use, "file", s.files.Cert, "valid_until", formatTime(loaded.validUntil))
		return
	}
	s.Logger.Warn("the certificate runs out: it expires soon", "use", s.Use, "file", s.files.Cert, "valid_until", formatTime(loaded.validUntil), "in", left.Round(time.Minute))
}

// Left returns the time until the certificate expires, which is negative afterwards. If Options.Host is set, an
// earlier expiry of a CA in the certificate's chain counts too.
func (s *Source) Left() time.Duration { return s.current.Load().validUntil.Sub(s.Now()) }

// CheckValidity returns an error if, by the local clock, the certificate is not yet valid, has expired, or is
// about to expire. A node with such a certificate should not be the leader.
func (s *Source) CheckValidity() error {
	now, loaded := s.Now(), s.current.Load()
	lifetime := loaded.validUntil.Sub(loaded.validFrom)
	margin := min(handOverMargin, max(0, lifetime/10))
	switch {
	case now.Before(loaded.validFrom):
		return fmt.Errorf("the %s certificate is not yet valid: it is from %s on, and the clock here says %s", s.Use, formatTime(loaded.validFrom), formatTime(now))
	case now.After(loaded.validUntil.Add(-margin)):
		return fmt.Errorf("the %s certificate has run out or is about to: it is valid until %s, and the clock here says %s (expired or expiring certificate)", s.Use, formatTime(loaded.validUntil), formatTime(now))
	}
	return nil
}

// formatTime formats a time for messages.
func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
