//go:build suite

package systemd

import (
	"strings"
	"testing"
)

// recipeJob logs its start and each TERM. After a TERM it takes a second to stop, in which a
// second TERM would arrive. Otherwise it runs until the file /root/finish exists.
// A stopped service exits with 0, and a stopped backup with 1.
const recipeJob = `#!/bin/bash
echo start >>/root/job.log
trap 'echo TERM >>/root/job.log; left=10' TERM
left=-1
until [ -e /root/finish ] || [ $left = 0 ]; do
  sleep 0.1 & wait $!
  [ $left -lt 0 ] || left=$((left - 1))
done
[ -e /root/finish ] || [ "${0##*/}" = billing ]
`

// serviceWithWorkers logs each HUP. Its two workers would die of one. The second is an orphan,
// which makes it a child of lock.
const serviceWithWorkers = `#!/bin/bash
trap 'echo HUP >>/root/job.log' HUP
sleep 1h & echo $! >/root/workers
(sleep 1h & echo $! >>/root/workers)
echo again >>/root/job.log
while :; do sleep 0.1; done
`

// The recipes share one cluster, whose first two machines run them. Every file and command comes
// from the recipe's page.
func TestRecipesAsCopied(t *testing.T) {
	t.Parallel()
	s := startSite(t, 3)
	for _, m := range s.nodes[:2] {
		s.nodes[0].copyTo(m, initFolder+"/admin/api-ca.crt", "/root/api-ca.crt")
		// The lease outlasts a stall. If a stall prevents its release, it expires while the test still waits.
		m.write("/etc/systemd/system.conf.d/test.conf", "[Manager]\nDefaultEnvironment=FENCEPOST_TTL=90s FENCEPOST_TIMEOUT=2m\n")
		m.run("systemctl daemon-reexec")
	}
	for _, recipe := range []struct {
		principal string
		check     func(*site, string)
	}{
		{"billing", checkStandby},
		{"nightly", checkTimer},
		{"nightly", checkCron},
		{"counter", checkShell},
	} {
		const page = "docs/guide/recipes.md"
		principal := recipe.principal
		s.run(excerpt(t, page, "(fencepost auth add "+principal+" .*)"))
		s.copyFolders()
		s.await("fencepost auth wait")
		for _, m := range s.nodes[:2] {
			s.nodes[0].copyTo(m, initFolder+"/"+principal+".token", "/root/"+principal+".token")
			m.write("/usr/local/bin/backup", recipeJob)
			m.write("/usr/local/bin/billing", recipeJob)
			m.run("chmod +x /usr/local/bin/*; rm -f finish; : >job.log")
		}
		recipe.check(s, page)
		s.run("fencepost auth remove " + principal)
	}
}

func (m *machine) wantUnit(unit, state string) {
	m.t.Helper()
	m.want("systemctl show --value -p ActiveState "+unit, state)
}

func checkStandby(s *site, page string) {
	t := s.t
	first, second := s.nodes[0], s.nodes[1]
	for i, m := range []*machine{first, second} {
		m.write("/etc/systemd/system/billing.service", blockAfter(t, page, "billing.service`"))
		m.want("systemd-analyze verify billing.service", "")
		m.run(commandsAfter(t, page, "start the unit", "#"))
		if i == 0 {
			m.await("grep start job.log")
		}
	}
	s.awaitLease("billing", `"queue_length":1`)

	t.Log("a waiter that is stopped has not failed")
	second.run("systemctl stop billing")
	second.wantUnit("billing", "inactive")
	s.awaitLease("billing", `"queue_length":0`)

	checkStandbyTellsSystemdNothing(second)

	t.Log("a wrong auth token shows, and the unit recovers once it is corrected")
	second.write("/etc/systemd/system/billing.service.d/test.conf", "[Service]\nRestartSec=100ms\n")
	second.run("echo wrong >/etc/billing/billing.token; systemctl daemon-reload; systemctl start billing")
	second.await("test $(journalctl -u billing | grep -c unauth) -gt 6")
	second.run("cp billing.token /etc/billing/")
	s.awaitLease("billing", `"queue_length":1`)

	t.Log("a stop sends one TERM, and the standby takes over")
	first.run("systemctl stop billing")
	first.wantUnit("billing", "inactive")
	first.want("cat job.log", "start\nTERM")
	second.await("grep start job.log")

	t.Log("a reboot hands the lease over, and the machine returns as the standby")
	first.write("/usr/local/bin/billing", serviceWithWorkers)
	first.run("systemctl start billing")
	s.awaitLease("billing", `"queue_length":1`)
	second.reboot()
	first.await("grep again job.log")
	s.awaitLease("billing", `"queue_length":1`)
	second.want("cat job.log", "start\nTERM")

	t.Log("a reload reaches only the service, and the standby keeps waiting")
	for _, m := range []*machine{second, first} {
		const mainPID = "systemctl show --value -p MainPID billing"
		before := m.run(mainPID)
		m.run("systemctl reload billing")
		m.want(mainPID, before)
	}
	first.await("grep HUP job.log")
	first.await("test $(ps -o state= $(cat workers) | grep -c S) = 2")

	t.Log("a service that dies of the TERM has not failed either")
	for _, m := range []*machine{second, first} {
		m.run("systemctl disable --now billing")
		m.wantUnit("billing", "inactive")
	}
	s.awaitHealthy()
}

// checkStandbyTellsSystemdNothing needs a stopped unit, whose lease another machine holds.
func checkStandbyTellsSystemdNothing(m *machine) {
	const dropIn = "/etc/systemd/system/billing.service.d/test.conf"
	for _, tt := range []struct{ settings, result string }{
		{"Type=notify\nTimeoutStartSec=2s", "timeout"},
		{"WatchdogSec=2s", "watchdog"},
	} {
		m.t.Logf("systemd ends a standby with %q", tt.settings)
		m.write(dropIn, "[Service]\nRestart=no\nNotifyAccess=all\n"+tt.settings+"\n")
		m.run("systemctl daemon-reload; systemctl start --no-block billing")
		m.await("systemctl is-failed billing")
		m.want("systemctl show --value -p Result billing", tt.result)
		m.run("systemctl reset-failed billing")
	}
}

func checkTimer(s *site, page string) {
	t := s.t
	first, second := s.nodes[0], s.nodes[1]
	for _, m := range []*machine{first, second} {
		m.write("/etc/systemd/system/nightly.service", blockAfter(t, page, "nightly.service`"))
		m.write("/etc/systemd/system/nightly.timer", blockAfter(t, page, "nightly.timer`"))
		m.want("systemd-analyze verify nightly.service nightly.timer", "")
	}
	// Each timer fires at once, because it seems to have missed a night.
	enable := "mkdir -p /var/lib/systemd/timers; touch -d '2 days ago' /var/lib/systemd/timers/stamp-nightly.timer\n" +
		commandsAfter(t, page, "start the timer", "#")
	first.run(enable)
	first.await("grep start job.log")
	second.run("touch finish\n" + enable)
	s.awaitLease("nightly", `"queue_length":1`)

	t.Log("the first job is stopped with one TERM, and fails; the second machine does the work")
	first.run("systemctl disable --now nightly.timer; systemctl stop nightly")
	first.want("cat job.log", "start\nTERM")
	first.wantUnit("nightly", "failed")
	second.await("grep start job.log && test $(systemctl show --value -p ActiveState nightly) = inactive")
	second.run("systemctl disable --now nightly.timer")
	s.run("fencepost lock nightly -- fencepost kv delete nightly/once")
}

func checkCron(s *site, page string) {
	table := blockAfter(s.t, page, "/etc/cron.d/nightly")
	// Debian's cron runs @reboot when it first starts.
	table = "FENCEPOST_TIMEOUT=2m\n" + strings.Replace(table, "0 3 * * *", "@reboot", 1)
	first, second := s.nodes[0], s.nodes[1]
	for _, m := range []*machine{first, second} {
		m.run(commandsAfter(s.t, page, "install the credentials:", "#"))
		m.write("/etc/cron.d/nightly", table)
		m.run("systemctl start cron")
		first.await("grep start job.log")
	}
	s.awaitLease("nightly", `"queue_length":1`)
	second.run("touch finish")
	first.run("touch finish")
	second.await("! pgrep -f '^fencepost lock nightly'")
	s.await("fencepost kv get nightly/once")
}

func checkShell(s *site, page string) {
	m := s.nodes[1]
	m.write("/root/count.sh", excerpt(s.t, page, `(?s)count.sh <<'END'\n(.*?)END\n`))
	m.run("chmod +x count.sh; export FENCEPOST_TTL=90s FENCEPOST_TIMEOUT=2m\n" + commandsAfter(s.t, page, "needs no change", "$") + "./count.sh")
	s.nodes[0].want(asAdmin+"fencepost kv get visits 2>/dev/null", "2")
}
