//go:build unix

package installed

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A rescue system has only the files. scripts/tests/systemd compares them with what systemd says.
func TestTheUnitIsReadFromItsFiles(t *testing.T) {
	const (
		packaged = "[Service]\nStateDirectory=fencepost\nExecStart=fencepost server --config /c.yaml --data-dir /usual\n"
		file     = "lib/" + unitName
		dropIn   = "etc/" + unitName + ".d/a.conf"
		server   = "ExecStart=\nExecStart=fencepost server --config /c.yaml "
	)
	for _, tt := range []struct {
		name    string
		files   map[string]string // in them, @ is the test's directory
		dataDir string
	}{
		{"no unit", map[string]string{dropIn: server + "--data-dir /d"}, ""},
		{"as packaged", map[string]string{file: packaged}, "/usual"},
		{"masked", map[string]string{file: packaged, "etc/" + unitName: ""}, "/usual"},
		{"replaced", map[string]string{file: packaged, "etc/" + unitName: server + "--data-dir=/d"}, "/d"},
		{"left to the configuration", map[string]string{file: packaged, dropIn: server}, ""},
		{"a script", map[string]string{file: "ExecStart=/start.sh"}, usualDataDir},
		{"continued", map[string]string{file: packaged, dropIn: server + "\\\n --data-dir /d\n#" + server[11:]}, "/d"},
		{"twice", map[string]string{file: packaged, dropIn: server + "--data-dir /a --data-dir /d --log-json"}, "/d"},
		{"specifiers", map[string]string{file: packaged, dropIn: server + "--data-dir %S/%N"}, usualDataDir},
		{"systemd's variable", map[string]string{file: packaged, dropIn: server + "--data-dir ${STATE_DIRECTORY}"}, usualDataDir},
		{"spaces", map[string]string{file: packaged, "my data": "", dropIn: server + `--data-dir "@/my data"`}, "@/my data"},
		{"a shell", map[string]string{file: `ExecStart=sh -c 'exec fencepost server --config "/c.yaml" --data-dir "/d" 2>&1'`}, "/d"},
		{"our variable", map[string]string{file: server + "\nEnvironment=A=1 'FENCEPOST_DATA_DIR=/my data'"}, "/my data"},
		{"a reset", map[string]string{file: server + "\nEnvironment=FENCEPOST_DATA_DIR=/d\nEnvironment="}, ""},
		{"a file overrides", map[string]string{file: server + "--data-dir ${D}\nEnvironmentFile=-@/e*v\nEnvironment=D=/a", "env": "D=\"/d\"\n#D=/b"}, "/d"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			for name, text := range tt.files {
				path := filepath.Join(dir, name)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(strings.ReplaceAll(text, "@", dir)), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			got := readUnitFiles([]string{dir + "/etc", dir + "/lib"}).unit()
			if want := strings.ReplaceAll(tt.dataDir, "@", dir); got.dataDir != want {
				t.Errorf("got %+v, want the data directory %q", got, want)
			}
		})
	}
}
