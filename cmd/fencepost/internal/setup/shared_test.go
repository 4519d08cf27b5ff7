package setup

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/options"
)

func program() *cobra.Command {
	cmd := new(cobra.Command)
	for name, traits := range map[string][]options.Trait{
		"tls-client-ca": {options.File, options.CA}, "tls-cert": {options.File}, "tls-key": {options.File}, "pprof-addr": {options.ListenAddress},
	} {
		cmd.Flags().String(name, "", "")
		options.Declare(cmd.Flags(), name, traits...)
	}
	return cmd
}

func TestAddCarriesSharedSettingsOver(t *testing.T) {
	d := newCluster(t, "n1=10.0.0.1", "n2=10.0.0.2")
	d.Program = program()
	const shared = "  max-data-bytes: 4GiB\n  heartbeat-timeout: &t 2s\n  election-timeout: *t\n  tls-client-ca: clients.crt\n  pprof-addr: 127.0.0.1:6060\n"
	for name, own := range map[string]string{"n1": "  max-leases: 7\n  memory-limit: 1GiB\n", "n2": "  max-leases: '7' # quoted\n"} {
		folder := "nodes/" + name + "/"
		config := strings.Replace(files(d)[folder+configFile], "log-json: true", "log-json: false", 1)
		put(t, d, folder+configFile, config+shared+own)
		put(t, d, folder+backupFile, files(d)[folder+backupFile]+"tls-cert: api.crt\ntls-key: own.key\n")
		put(t, d, folder+"clients.crt", "the clients' CA")
		put(t, d, folder+"own.key", "a secret")
	}

	warnings := must(d.Add([]string{"n3=10.0.0.3", "n4=10.0.0.4"})).Warnings

	all := files(d)
	for _, folder := range []string{"nodes/n3/", "nodes/n4/"} {
		got := all[folder+configFile] + all[folder+"clients.crt"]
		for _, want := range []string{"max-data-bytes: 4GiB", "election-timeout: 2s", "max-leases: 7", "log-json: false", "tls-client-ca: clients.crt", "the clients' CA", ":6060"} {
			if !strings.Contains(got, want) {
				t.Errorf("%s lacks %q:\n%s", folder, want, got)
			}
		}
		if strings.Contains(got, "memory-limit") || all[folder+"own.key"] != "" || !strings.Contains(all[folder+backupFile], "tls-cert: api.crt") {
			t.Errorf("%s has:\n%s\n%s%s", folder, got, all[folder+backupFile], all[folder+"own.key"])
		}
	}
	if len(warnings) != 4 || !strings.Contains(warnings[0], "own.key") || !strings.Contains(warnings[1], "differ in memory-limit") {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestAddDoesNotCopyTheIdentityOfASingleNode(t *testing.T) {
	d := newCluster(t, "n1=10.0.0.1")
	d.Program = program()
	put(t, d, "nodes/n1/"+configFile, files(d)["nodes/n1/"+configFile]+"  pprof-addr: 10.0.0.1:6060\n")
	warnings := must(d.Add([]string{"n2=10.0.0.2"})).Warnings
	got := files(d)["nodes/n2/"+configFile]
	if strings.Contains(got, "n1") || strings.Count(got, "10.0.0.1") != 1 || len(warnings) != 1 {
		t.Errorf("warnings %q, and the file:\n%s", warnings, got)
	}
}
