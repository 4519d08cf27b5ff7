package fence

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/tests/databases/internal/must"
)

// Anybody can get a certificate from an authority that the system trusts, so only its name tells the server from a stranger.
func TestVerifyCAWithoutARootCertificateChecksTheName(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		d := startWithRoles(t, bin).create(t)
		d.run(setUp("--protect orders"))
		authority := d.serveTLS("localhost")
		d = d.with("PGSSLMODE=verify-ca", "SSL_CERT_FILE="+authority)

		d.fails(onOrders+"true", "cannot validate certificate for 127.0.0.1")
		d.with("PGHOST=localhost").run(onOrders + "true")
		d.with("PGSSLROOTCERT=" + authority).run(onOrders + insert)
	})
}

// serveTLS gives the server a certificate for a host, and returns the file of its authority.
func (d database) serveTLS(host string) string {
	d.t.Helper()
	authority := must.Get(testca.NewAuthority())
	cert, key, err := authority.IssueFiles(d.server.Dir, "server", time.Now().Add(-time.Hour), time.Now().AddDate(0, 0, 1), host)
	if err != nil {
		d.t.Fatal(err)
	}
	owner := must.Get(os.Stat(d.server.Dir)).Sys().(*syscall.Stat_t)
	for setting, file := range map[string]string{"ssl_cert_file": cert, "ssl_key_file": key} {
		if err := os.Chown(file, int(owner.Uid), int(owner.Gid)); err != nil {
			d.t.Fatal(err)
		}
		d.admin("ALTER SYSTEM SET " + setting + " = '" + file + "'")
	}
	d.admin("ALTER SYSTEM SET ssl = on")
	d.admin("SELECT pg_reload_conf()")
	d.await("SELECT current_setting('ssl') = 'on'")

	file := filepath.Join(d.t.TempDir(), "authority.crt")
	if err := authority.WriteFile(file); err != nil {
		d.t.Fatal(err)
	}
	return file
}
