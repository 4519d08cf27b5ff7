package options

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/stream"
)

func TestPathsFromConfig(t *testing.T) {
	dir, _ := filepath.EvalSymlinks(t.TempDir())
	t.Chdir(dir)
	os.Mkdir("real", 0o700)
	os.Mkdir("mounted", 0o700)
	os.WriteFile("real/ca.crt", nil, 0o600)
	os.Symlink("real/f.yaml", "link.yaml")
	os.Symlink("../real/f.yaml", "mounted/f.yaml")
	os.Symlink("../real/ca.crt", "mounted/ca.crt")
	const on = "paths-from-config: true\n"
	for _, tt := range []struct{ args, text, want string }{
		{"--config real/f.yaml", "tls-ca: ca.crt", "ca.crt"},
		{"--config real/f.yaml", "paths-from-config: no\ntls-ca: ca.crt", "ca.crt"},
		{"--config real/f.yaml", on + "tls-ca: ca.crt", dir + "/real/ca.crt"},
		{"--config " + dir + "/real/f.yaml", "tls-ca: ca.crt\n" + on, dir + "/real/ca.crt"},
		{"--config real/f.yaml", on + "tls-ca: /etc/ca.crt", "/etc/ca.crt"},
		{"--config real/f.yaml --tls-ca mine.crt", on + "tls-ca: ca.crt", "mine.crt"},
		{"--config link.yaml", on + "tls-ca: ca.crt", dir + "/real/ca.crt"},
		{"--config mounted/f.yaml", on + "tls-ca: ca.crt", dir + "/mounted/ca.crt"},
		{"--config -", on + "tls-ca: ca.crt", "standard input: line 1: paths-from-config needs a file, not standard input: name it with --config"},
		{"--config real/f.yaml", "paths-from-config: /etc", "real/f.yaml: line 1: paths-from-config must be true or false"},
	} {
		if err := os.WriteFile("real/f.yaml", []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd := &cobra.Command{Use: "fencepost"}
		cmd.Flags().String("config", "", "")
		got := cmd.Flags().String("tls-ca", "", "")
		Declare(cmd.Flags(), "tls-ca", File)
		cmd.SetContext(t.Context())
		cmd.ParseFlags(strings.Fields(tt.args))
		if _, _, err := Fill(cmd, nil, stream.Input{Stdin: strings.NewReader(tt.text)}); err != nil {
			*got = err.Error()
		}
		if *got != tt.want {
			t.Errorf("%s with %q: got %q, want %q", tt.args, tt.text, *got, tt.want)
		}
	}
}
