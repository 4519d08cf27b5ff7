//go:build suite

package systemd

import "testing"

const (
	packagedServer = "ExecStart=\nExecStart=/usr/bin/fencepost server --config /etc/fencepost/fencepost.yaml "
	// The server finds this level wrong after the check of the unit, and before it opens anything.
	tryByHand = startByHand + " --log-level=started"
	started   = `log level "started"`
	// withoutSystemd runs a command as in a rescue system, where systemctl gets no answer.
	withoutSystemd = "SYSTEMD_OFFLINE=1 "
)

// customize restarts the unit with a drop-in, so that systemd itself shows that the node's data is where the test says.
func (s *site) customize(m *machine, dropIn, environment string) {
	s.t.Helper()
	m.run("mkdir -p /etc/systemd/system/fencepost.service.d")
	m.write("/etc/systemd/system/fencepost.service.d/own.conf", "[Service]\nReadWritePaths=/srv\n"+dropIn+"\n")
	m.write("/etc/default/fencepost", environment+"\n")
	m.run("chmod 644 /etc/default/fencepost /etc/systemd/system/fencepost.service.d/own.conf; systemctl daemon-reload; systemctl start fencepost")
	s.await("fencepost kv get kept")
	m.run("systemctl stop fencepost")
}

func TestAStartByHandUnderstandsACustomizedUnit(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	m := s.nodes[0]
	s.run("fencepost kv put kept value --token $(fencepost acquire writer -o token)")
	m.run("systemctl stop fencepost")

	const file = "EnvironmentFile=-/etc/default/fencepost\n"
	previous := "/var/lib/fencepost"
	for _, tt := range []struct{ dir, dropIn, environment string }{
		{"/srv/a", "Environment=DATA=/srv/a\n" + packagedServer + "--data-dir ${DATA}", ""},
		{"/srv/b", file + packagedServer + "$ARGS", `ARGS="--log-json --data-dir /srv/b"`},
		{"/srv/c", "WorkingDirectory=/srv\n" + packagedServer + "--data-dir c", ""},
		{"/srv/my data", packagedServer + `--data-dir "/srv/my data" --log-json`, ""},
		{"/srv/our data", "Environment=\"FENCEPOST_DATA_DIR=/srv/our data\"\n" + packagedServer, ""},
		{"/var/lib/locks", "StateDirectory=\nStateDirectory=locks\n" + packagedServer + "--data-dir ${STATE_DIRECTORY}", ""},
		{"/srv/d", file + "ExecStart=\nExecStart=/usr/bin/fencepost server", "FENCEPOST_CONFIG=/etc/fencepost/fencepost.yaml\nFENCEPOST_DATA_DIR=/srv/d"},
	} {
		m.run("mv '" + previous + "' '" + tt.dir + "'")
		previous = tt.dir
		s.customize(m, tt.dropIn, tt.environment)
		m.refuses(tryByHand, "keeps this node's data in "+tt.dir+".")
		m.refuses(withoutSystemd+tryByHand, "keeps this node's data in "+tt.dir+".")
	}

	m.run("chmod 600 /etc/default/fencepost")
	m.refuses("sudo -u fencepost "+tryByHand, "you can't read /etc/default/fencepost")

	// The unit's own process can't read that file either, and still starts in the configured directory, beside old data.
	m.run("cp -a /srv/d/. /var/lib/fencepost")
	m.run("install -d -o fencepost /srv/new; sed -i 's|data-dir: data|data-dir: /srv/new|; /join-only/d' /etc/fencepost/fencepost.yaml")
	m.run("sed -i /DATA_DIR/d /etc/default/fencepost; systemctl start fencepost")
	m.await("test -e /srv/new/node.json")
}

func TestOldDataRefusesOnlyAnEmptyStart(t *testing.T) {
	t.Parallel()
	m := startSite(t, 1).nodes[0]
	const (
		refusal = "/var/lib/fencepost has data of node n1"
		dropIn  = "/etc/systemd/system/fencepost.service.d/own.conf"
		ofCopy  = "fencepost server --log-level=started --config " + initFolder + "/nodes/n1/fencepost.yaml"
	)
	m.run("systemctl disable --now fencepost; mkdir $(dirname " + dropIn + ")")
	m.refuses(withoutSystemd+tryByHand, "fencepost.service keeps")

	for _, command := range []string{
		"ExecStart=\nExecStart=/usr/local/bin/start-node --config /etc/fencepost/fencepost.yaml",
		packagedServer + "\\\n# the data\n --data-dir /var/lib/fencepost",
	} {
		m.write(dropIn, "[Service]\n"+command+"\n")
		m.run("systemctl daemon-reload")
		m.refuses(tryByHand, "it would start empty")
		m.refuses(withoutSystemd+tryByHand, refusal)
	}

	m.run("rm " + dropIn + "; mv $(systemctl show --value -p FragmentPath fencepost) /etc/systemd/system/locks.service; systemctl daemon-reload")
	m.refuses(tryByHand, refusal)
	m.refuses(withoutSystemd+tryByHand, refusal)
	m.refuses(ofCopy, refusal)
	m.refuses("systemd-run --pipe "+tryByHand, refusal)

	m.refuses(tryByHand+" --data-dir /etc/fencepost/data", started)
	m.refuses(tryByHand+" --name n2", started)
	m.run("cp -r /var/lib/fencepost /etc/fencepost/data")
	m.refuses(tryByHand, started)
}
