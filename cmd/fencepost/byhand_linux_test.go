package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// installedMachine makes a node's folder in etc, and a systemctl whose unit keeps the data in var.
// scripts/tests/systemd has the real one.
const installedMachine = `
"$PROGRAM" init n1=127.0.0.1 >/dev/null 2>&1
cp -r fencepost-cluster/nodes/n1 etc
mkdir bin var
printf '#!/bin/sh\necho "ExecStart={ argv[]=fencepost server --config %s --data-dir %s ; }"; echo User=locks; echo UnitFileState=enabled\n' "$PWD/etc/fencepost.yaml" "$PWD/var" >bin/systemctl
chmod +x bin/systemctl
PATH=$PWD/bin:$PATH
member() { for dir; do mkdir -p $dir; echo '{"version": 2, "name": "n1", "id": "n1-1", "cluster_id": "c1"}' >$dir/node.json; done; }
unit() { printf 'ExecStart={ argv[]=%s ; ignore_errors=no ; }\n' "$1" >show; shift; printf '%s\n' User=locks UnitFileState=disabled "$@" >>show; printf '#!/bin/sh\ncat show\n' >bin/systemctl; }
server="fencepost server --config $PWD/etc/fencepost.yaml"
start() { "$PROGRAM" server --log-level=started --config etc/fencepost.yaml "$@"; }
`

func TestAStartByHandTakesNoOtherDataThanTheUnit(t *testing.T) {
	t.Parallel()
	const (
		starts  = `log level "started"` // which the server finds wrong before it opens anything
		refuses = "sudo -u locks fencepost server --config"
	)
	for i, tt := range []struct{ script, want string }{
		{"member var; start", refuses},
		{"start", refuses},
		{"rmdir var; start", refuses},
		{"member var; sed -i s/enabled/disabled/ bin/systemctl; start", refuses},
		{"member var; ln -s etc link; start --config link/fencepost.yaml", refuses},
		{"member var; sed -i 's/data-dir: data/data-dir: other/' etc/fencepost.yaml; start", refuses},
		{`member var; "$PROGRAM" init renew; start --config fencepost-cluster/nodes/n1/fencepost.yaml`, refuses},
		{"member var etc/data; start", "two directories"},
		{"member etc/data; touch var/node.json var/raft.db; start", "two directories"},
		{`member var; unit "$server --data-dir \${D}" Environment=D=$PWD/var; start`, refuses},
		{`member var; echo "A='--data-dir $PWD/var'" >env; unit "$server \$A" "EnvironmentFiles=$PWD/env (ignore_errors=no)"; start`, refuses},
		{`member var; unit "$server --data-dir var" WorkingDirectory=$PWD; start`, refuses},
		{`member var; unit "$server --data-dir $PWD/var" InvocationID=1; start`, refuses},
		{`member var; unit "$server --data-dir $PWD/var" InvocationID=1; export INVOCATION_ID=1; start`, starts},
		{`unit "sh -c . ./env; $server --data-dir \$D" UnitFileState=enabled; start`, "can't tell where"},
		{`member etc/data; unit "sh -c . ./env; $server --data-dir \$D" UnitFileState=enabled; start`, starts},
		{"member etc/data; start", starts},
		{"sed -i s/enabled/disabled/ bin/systemctl; start", starts},
		{"member var; start --data-dir etc/data", starts},
		{"member var; export FENCEPOST_DATA_DIR=etc/data; start", starts},
		{"member var; ln -s ../var etc/data; start", starts},
		{"member var; sed -i 's/--data-dir//' bin/systemctl; start", starts},
		{`member var; "$PROGRAM" init --dir trial n1=127.0.0.1; start --config trial/nodes/n1/fencepost.yaml`, starts},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sh", "-ec", installedMachine+tt.script)
			cmd.Dir = t.TempDir()
			cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "PROGRAM=" + testtools.Program(t)}
			if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), tt.want) {
				t.Errorf("%s: want %q, got %v:\n%s", tt.script, tt.want, err, out)
			}
		})
	}
}
