package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// convertKey rewrites a key file with 'openssl pkey'.
func convertKey(t *testing.T, file string, flags ...string) {
	t.Helper()
	converted, err := exec.Command("openssl", append([]string{"pkey", "-in", file}, flags...)...).Output()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, converted, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestAnEncryptedKeyIsNamedWhereverItIsLoaded(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "openssl")
	dir := t.TempDir()
	if out, err := runIn(t, dir, "init n1=127.0.0.1"); err != nil {
		t.Fatal(err, out)
	}
	dir = filepath.Join(dir, "fencepost-cluster")
	const server = "server --config nodes/n1/fencepost.yaml --data-dir ../data"
	node := httptest.NewTLSServer(http.NotFoundHandler())
	defer node.Close()
	client := " --endpoints " + node.URL + " --tls-cert nodes/n1/api.crt --tls-key nodes/n1/api.key"
	forms := map[string][]string{"PKCS #8": {"-aes256"}, "the older form": {"-aes256", "-traditional"}}
	for key, commands := range map[string][]string{
		"nodes/n1/api.key":  {server, "leases" + client, "cluster status" + client, "init renew", "init push --dry-run --ssh-config absent"},
		"nodes/n1/raft.key": {server},
		"ca/api-1.key":      {"init renew"},
	} {
		for form, flags := range forms {
			convertKey(t, filepath.Join(dir, key), append(flags, "-passout", "pass:secret")...)
			for _, args := range commands {
				out, err := runIn(t, dir, args)
				if err == nil || !strings.Contains(out, filepath.Base(key)+": the key is encrypted") || !strings.Contains(out, "openssl pkey") {
					t.Errorf("%s in %s: %s: got %v: %s", key, form, args, err, out)
				}
			}
			convertKey(t, filepath.Join(dir, key), "-passin", "pass:secret")
			if out, err := runIn(t, dir, "init renew"); err != nil {
				t.Fatalf("%s, decrypted from %s: %v: %s", key, form, err, out)
			}
		}
	}
}
