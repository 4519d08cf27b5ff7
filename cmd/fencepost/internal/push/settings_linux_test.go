package push

import (
	"os"
	"os/exec"
	"os/user"
	"strings"
	"testing"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/scripts/testkit/testdir"
	"fencepost/scripts/testkit/testtools"
)

// pushWithProgram runs the real command, which has the server's checks.
func (s *site) pushWithProgram(more ...string) (int, string) {
	args := []string{"init", "push", "--dir", s.Path, "--ssh-config", s.machines, "--node-dir", "etc", "--owner", must(user.Current()).Username, "--connect-timeout", "1m"}
	cmd := exec.Command(testtools.Program(s.T), append(args, more...)...)
	cmd.Env = append(os.Environ(), "FENCEPOST_LOG_LEVEL=info") // the operator's environment is not the node's
	out, _ := cmd.CombinedOutput()
	return cmd.ProcessState.ExitCode(), string(out)
}

func TestSettingsThatTheServerRefusesChangeNoMachine(t *testing.T) {
	s := newSite(t, 2)
	config, backup := s.here("nodes/n2/fencepost.yaml"), s.here("nodes/n2/backup.yaml")
	good := read(config)
	write(s.on("n2", "other-ca.crt"), read(s.here("nodes/n2/raft-ca.crt")))
	for _, tt := range []struct{ file, text, says string }{
		{config, good + "  max-data-byte: 4GiB\n", `unknown key "max-data-byte"`},
		{config, good + "max-data-bytes: 4GiB\n", `unknown key "max-data-bytes"`},
		{config, good + "  max-leases: many\n", "max-leases"},
		{config, good + "  heartbeat-timeout: 5s\n  election-timeout: 2s\n", "is below --heartbeat-timeout"},
		{config, good + "  max-history-bytes: 1MiB\n", "neither 0 nor"},
		{config, good + "  memory-limit: 512\n", "--memory-limit"},
		{config, good + "  log-level: loud\n", "log level"},
		{config, good + "  pprof-addr: '6060'\n", "missing port"},
		{config, good + "  tls-client-ca: raft-ca.crt\n", "the other nodes would refuse it"},
		{config, good + "  tls-client-ca: " + s.on("n2", "etc/raft-ca.crt") + "\n", "the other nodes would refuse it"},
		{config, good + "  tls-client-ca: ../other-ca.crt\n", "by " + s.on("n2", "other-ca.crt")},
		{config, good + "  pprof-addr: 127.0.0.1:6060\n  probe-addr: ':6060'\n", "port 6060 twice"},
		{config, good + "  probe-addr: 203.0.113.77:7002\n", "doesn't have the address"},
		{config, strings.Replace(good, "auth-file: auth.yaml", "auth-file: ''", 1), "--auth-file is empty"},
		{config, good + "  tls-client-ca: clients.crt\n", "neither in the node's folder nor on its machine"},
		{config, strings.Replace(good, "tls-key: api.key", "tls-key: raft.key", 1), "does not match"},
		{config, strings.Replace(good, "auth-file: auth.yaml", "auth-file: backup.yaml", 1), "backup.yaml"},
		{config, strings.Replace(good, "paths-from-config: true", "", 1), "working directory"},
		{config, strings.Replace(good, `"n2"`, "n3", 1), "can't be renamed"},
		{backup, read(backup) + "timeot: 1m\n", `unknown key "timeot"`},
	} {
		before, machine := read(tt.file), testdir.Contents(t, s.on("n1", "etc"))
		write(tt.file, tt.text)
		for _, mode := range []string{"--dry-run", "--dry-run=false"} {
			code, out := s.pushWithProgram(mode)
			if code != exit.Refused || !strings.Contains(out, tt.says) || testdir.Contents(t, s.on("n1", "etc")) != machine {
				t.Fatalf("%s: exit %d, want a refusal with %q:\n%s", mode, code, tt.says, out)
			}
		}
		write(tt.file, before)
	}
}

func TestSettingsMayNameAFileThatOnlyTheMachineHas(t *testing.T) {
	s := newSite(t, 2)
	for name, file := range map[string]string{"n1": "clients.crt", "n2": s.on("n2", "etc/clients.crt")} {
		config := s.here("nodes/" + name + "/fencepost.yaml")
		write(config, read(config)+"  max-data-bytes: 4GiB\n  tls-client-ca: "+file+"\n")
		write(s.on(name, "etc/clients.crt"), read(s.here("admin/api-ca.crt")))
	}
	if code, out := s.pushWithProgram(); code != exit.Done || !strings.Contains(read(s.on("n2", "etc/fencepost.yaml")), "4GiB") {
		t.Errorf("exit %d:\n%s", code, out)
	}
}

func TestSettingsMayNameAFileOfTheFolderByItsPathOnTheMachine(t *testing.T) {
	s := newSite(t, 1)
	config := s.here("nodes/n1/fencepost.yaml")
	write(config, read(config)+"  tls-client-ca: "+s.on("n1", "etc/api-ca.crt")+"\nauth-token-file: only-for-clients\n")
	if code, out := s.pushWithProgram(); code != exit.Done {
		t.Errorf("exit %d:\n%s", code, out)
	}
}

func TestAKeyOnTheMachineMustBeReadableByTheNode(t *testing.T) {
	s := newSite(t, 1)
	config, key := s.here("nodes/n1/fencepost.yaml"), s.on("n1", "own.key")
	write(config, strings.Replace(read(config), "api.key", key, 1))
	write(key, "a push that fetched this would refuse it")
	if code, out := s.pushWithProgram("--dry-run", "--owner", "daemon"); code != exit.Refused || !strings.Contains(out, "may not read "+key) {
		t.Errorf("as another user: exit %d:\n%s", code, out)
	}
	if code, out := s.pushWithProgram("--dry-run"); code != exit.Done {
		t.Errorf("as its owner: exit %d:\n%s", code, out)
	}
}

func TestTheSettingsOfAnUnreachableMachineAreCheckedWithoutItsFiles(t *testing.T) {
	s := newSite(t, 2)
	s.disconnect("n2")
	config := s.here("nodes/n2/fencepost.yaml")
	good := read(config)
	for file, want := range map[string]int{"only-there.crt": exit.Unavailable, "raft-ca.crt": exit.Refused} {
		write(config, good+"  tls-client-ca: "+file+"\n")
		if code, out := s.pushWithProgram("--dry-run"); code != want {
			t.Errorf("%s: exit %d, want %d:\n%s", file, code, want, out)
		}
	}
}
