package fence

import (
	"fmt"
	"os/exec"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

const onOrders = "fencepost lock @@ --quiet --fence orders -- "

func TestLockFindsThePasswordFile(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		server := startWithRoles(t, bin)
		server.admin("CREATE DATABASE secret OWNER shop")
		d := server.as("secret")
		d.run(`umask 077; echo "127.0.0.1:$PGPORT:secret:secret:hush" >.pgpass
			psql -c 'CREATE TABLE orders (n int)'; ` + setUp("--protect orders"))

		d.run(onOrders + insert) // without PGDATABASE
		for _, url := range []string{"postgresql://", "postgresql://secret@127.0.0.1/?sslmode=disable&", "user = secret password="} {
			d.with("FENCEPOST_FENCE_URL=" + url).run(onOrders + insert)
		}
		d.with("PGHOST=127.0.0.1,127.0.0.1", fmt.Sprintf("PGPORT=%d,%d", testtools.Ports(t, 1)[0], d.server.Port)).run(onOrders + insert)

		// A job that uses pgx needs an entry only for the first host, even while that is down.
		dead := testtools.Ports(t, 1)[0]
		d.run(fmt.Sprintf(`umask 077; echo "127.0.0.1:%d:*:secret:hush" >first`, dead))
		d.with("PGPASSFILE=first", "PGHOST=127.0.0.1,127.0.0.1", fmt.Sprintf("PGPORT=%d,%d", dead, d.server.Port)).run(onOrders + "true")

		// In a namespace, the account's directory is the test's.
		if exec.Command("unshare", "-rm", "true").Run() != nil {
			testtools.Missing(t, "needs user and mount namespaces")
		}
		d.run(`echo "root:x:0:0::$HOME:/bin/sh" >passwd; printf '[night]\ndbname=secret\n' >.pg_service.conf`)
		const isolated = `unshare -rm sh -ec 'mount --bind passwd /etc/passwd; cd /; exec env "$@"' sh `
		for _, change := range []string{"-u HOME ", "HOME= ", "-u HOME PGSERVICE=night "} {
			d.run(isolated + change + onOrders + insert)
		}
		d.equal(d.run(isolated+"-u HOME "+onOrders+`sh -c 'echo ${HOME-unset}'`), "unset")
	})
}

func TestLockRefusesAnAmbiguousService(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		d := startWithRoles(t, bin).create(t)
		d.run(setUp("--protect orders"))
		for text, ambiguous := range map[string]bool{
			`[night]\ndbname=postgres\ndbname=@@`:               true,
			`[night]\ndbname=postgres\n[night]\ndbname=@@`:      true,
			`[night]\n[night]\ndbname=@@`:                       true,
			`[night]\nuser=web\nuser=jobs`:                      true,
			`[night]\ndbname=@@\n#dbname=old\ndbname=@@`:        false,
			`[night]\nconnect_timeout=100\nconnect_timeout=200`: false,
			`[night]\ndbname=@@\n[day]\ndbname=a\ndbname=b`:     false,
		} {
			d.run(`printf '` + text + `\n' | tee .pg_service.conf >'my services'`)
			for _, variable := range []string{
				"PGSERVICE=night", "FENCEPOST_FENCE_URL=postgresql://?service=ni%67ht", "FENCEPOST_FENCE_URL=servicefile='my services' service = night",
			} {
				if ambiguous {
					d.with(variable).fails(onOrders+insert, "twice")
				} else {
					d.with(variable).run(onOrders + insert)
				}
			}
		}
	})
}
