//go:build suite

package systemd

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/testca"
)

const proxyPage = "docs/operations/proxy.md"

// Debian's nginx and HAProxy run the shipped files, unchanged, in front of a cluster from 'init'.
func TestTheShippedProxiesBeforeASecureCluster(t *testing.T) {
	t.Parallel()
	s := newSite(t, current, 3)
	s.runInit()
	s.run(excerpt(t, proxyPage, `(?m)^\$ (fencepost init --extra-name .*)$`))
	s.copyFolders()
	s.enable()

	m := s.node(4)
	m.install(current)
	s.nodes[0].copyTo(m, initFolder+"/admin/api-ca.crt", "/root/api-ca.crt")
	s.nodes[0].copyTo(m, initFolder+"/admin/token", "/root/token")
	ca := testca.New(t)
	ca.Issue(m.root+"/root", "proxy", time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour), "locks.example.com")
	ca.Write(m.root + "/root")
	must(t, os.Symlink("/usr/bin/true", m.root+"/usr/local/bin/editor")) // the files have the lab's addresses
	m.run("echo 10.0.0.4 locks.example.com >>/etc/hosts")

	for _, proxy := range []struct{ unit, heading, config string }{
		{"nginx", "## nginx", "/etc/nginx/conf.d/fencepost.conf"},
		{"haproxy", "## HAProxy", "/etc/haproxy/haproxy.cfg"},
	} {
		t.Log(proxy.unit)
		m.run(commandsAfter(t, proxyPage, proxy.heading, "#"))
		checkCallsThroughProxy(m, proxy.unit)
		checkKilledWaiterLeaves(s, m, proxy.unit+"-queue")
		checkProxyVerifiesNodes(m, proxy.unit, proxy.config)
		m.run("systemctl stop " + proxy.unit)
	}
}

const viaProxy = `export FENCEPOST_ENDPOINTS=https://locks.example.com FENCEPOST_TLS_CA=ca.crt FENCEPOST_AUTH_TOKEN_FILE=token FENCEPOST_TIMEOUT=2m
curl=(curl -sS --cacert /root/ca.crt -H "Authorization: Bearer $(cat token)")
`

func checkCallsThroughProxy(m *machine, name string) {
	m.t.Helper()
	m.await(viaProxy + `"${curl[@]}" -f https://locks.example.com/readyz`)
	m.run(viaProxy + "fencepost lock " + name + " --ttl 10m -- fencepost kv put " + name + " written")
	m.want(viaProxy+"fencepost kv get "+name+" --endpoints https://locks.example.com/fencepost/ 2>/dev/null", "written")
	m.run(viaProxy + "fencepost snapshot save backup.fp")
	// A browser sends its page's origin with a write.
	m.await(viaProxy + `"${curl[@]}" -f -H 'Origin: https://locks.example.com' -H "Idempotency-Key: page-` + name + `-0123456789" --json '{"holder":"page"}' ` +
		"https://locks.example.com/v1/leases/page-" + name + "/acquire")
}

// The waiter asks for five minutes, which is longer than the test waits for it to leave.
func checkKilledWaiterLeaves(s *site, m *machine, lease string) {
	m.t.Helper()
	s.run("fencepost acquire " + lease + " --ttl 1h")
	m.run(viaProxy + `systemd-run --unit waiter --collect -p KillSignal=KILL -p Restart=always -p RestartSec=1s "${curl[@]}" ` +
		`--json '{"holder":"killed","wait_ms":300000}' https://locks.example.com/v1/leases/` + lease + "/acquire")
	s.awaitLease(lease, `"queue_length":1`)
	m.run("systemctl stop waiter")
	s.awaitLease(lease, `"queue_length":0`)
}

func checkProxyVerifiesNodes(m *machine, unit, config string) {
	m.t.Helper()
	trusted := "/etc/" + unit + "/fencepost/api-ca.crt"
	for fault, script := range map[string]string{
		"another CA":   "cp ca.crt " + trusted,
		"another name": `sed -i -E 's/(proxy_ssl_name|verifyhost) locks/\1 other/' ` + config,
	} {
		m.run(strings.Join([]string{"cp " + config + " config.good", script, "systemctl restart " + unit}, "\n"))
		status := m.await(viaProxy + `"${curl[@]}" -o /dev/null -w '%{http_code}' https://locks.example.com/livez`)
		if !regexp.MustCompile(`^50[234]$`).MatchString(status) {
			m.t.Errorf("%s expects %s, but answers %s", unit, fault, status)
		}
		m.run("cp config.good " + config + "; cp api-ca.crt " + trusted)
	}
}
