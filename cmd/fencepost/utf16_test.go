package main

import (
	"encoding/binary"
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/cluster/certs"
	"fencepost/scripts/testkit/testca"
)

// copyAsUTF16 copies an ASCII file as Windows PowerShell's > would write it, and returns the copy's path.
func copyAsUTF16(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var encoded []byte
	for _, r := range "\ufeff" + strings.ReplaceAll(string(text), "\n", "\r\n") {
		encoded = binary.LittleEndian.AppendUint16(encoded, uint16(r))
	}
	return writeConfig(t, string(encoded))
}

func TestATokenFileInUTF16IsRefusedWithTheCure(t *testing.T) {
	t.Parallel()
	node := workingNode(t).URL
	file := copyAsUTF16(t, writeConfig(t, "SECRET\n"))

	code, _, errs := command(t, "", "leases", "--endpoints", node, "--auth-token-file", file)
	if code != exitUsage || !strings.Contains(errs, "as UTF-8") || strings.Contains(errs, "several lines") {
		t.Errorf("the command: got exit code %d, want %d and the advice to use UTF-8: %s", code, exitUsage, errs)
	}

	_, err := client.New([]string{node}, client.WithBearerTokenFile(file))
	if err == nil || !strings.Contains(err.Error(), "as UTF-8") {
		t.Errorf("the Go client: got %v, want the advice to use UTF-8", err)
	}
}

func TestATLSFileInUTF16IsRefusedWithTheCure(t *testing.T) {
	t.Parallel()
	node := workingNode(t).URL
	dir := t.TempDir()
	ca := testca.New(t)
	cert, key := ca.Issue(dir, "me", time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0))
	for what, files := range map[string]certs.Files{
		"CA":          {CA: copyAsUTF16(t, ca.Write(dir))},
		"certificate": {Cert: copyAsUTF16(t, cert), Key: key},
		"key":         {Cert: cert, Key: copyAsUTF16(t, key)},
	} {
		_, err := client.New([]string{node}, client.WithTLSFiles(files.CA, files.Cert, files.Key))
		if err == nil || !strings.Contains(err.Error(), "in UTF-8") {
			t.Errorf("a client's %s: got %v, want the advice to use UTF-8", what, err)
		}

		_, err = certs.Open(files, certs.Options{Use: "http"})
		if err == nil || !strings.Contains(err.Error(), "in UTF-8") {
			t.Errorf("a node's %s: got %v, want the advice to use UTF-8", what, err)
		}
	}
}
