package certs_test

import (
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestHalfOfACAFileDropsNoCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		s, path := b.node("n1", day), b.files("n1").CA
		text, err := os.ReadFile(path)
		if err := errors.Join(err, os.WriteFile(path, append(text, text[:100]...), 0o600)); err != nil {
			t.Fatal(err)
		}
		b.pass(3 * time.Second)
		if s.ReloadIfDue(); s.Rejected() == nil || !strings.Contains(s.Rejected().Error(), "ends in the middle") {
			t.Errorf("got %v", s.Rejected())
		}
	})
}

func TestRejectedFilesAreReportedUntilRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in which ReloadIfDue waits for a slow disk
		b := newBench(t)
		s, files := b.node("n1", day), b.files("n1")
		look := func() error {
			b.pass(3 * time.Second)
			s.ReloadIfDue()
			return s.Rejected()
		}
		for _, path := range []string{files.Cert, files.Key, files.CA} {
			for fault, replace := range map[string]func() error{
				"missing":    func() error { return nil },
				"invalid":    func() error { return os.WriteFile(path, []byte("typo"), 0o600) },
				"unreadable": func() error { return os.Mkdir(path, 0o700) },
			} {
				if err := errors.Join(os.Rename(path, path+".good"), replace()); err != nil {
					t.Fatal(err)
				}
				for range 2 { // it is logged only once
					if err := look(); err == nil || !strings.Contains(err.Error(), path) {
						t.Errorf("%s is %s: got %v", path, fault, err)
					}
				}
				if err := errors.Join(os.RemoveAll(path), os.Rename(path+".good", path), look()); err != nil {
					t.Errorf("%s was %s, and is repaired: %v", path, fault, err)
				}
			}
		}
	})
}
