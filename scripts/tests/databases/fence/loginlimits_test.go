package fence

import "fmt"

func replacedDatabase(d database) {
	const swap = `createdb -O shop -T @@ @@_new; psql -d postgres -c "ALTER DATABASE @@ RENAME TO @@_old; ALTER DATABASE @@_new RENAME TO @@"`
	for _, job := range []struct {
		script   string
		code     int
		warnings []string
	}{
		{swap, 0, []string{"was replaced", "is not protected"}},
		{"dropdb @@; createdb -O shop @@", 3, []string{"was replaced", "is not protected"}},
		{"pg_restore --clean --create -d postgres ~/@@.dump", 0, []string{"was replaced"}},
		{"pg_restore --clean -d @@ ~/@@.dump", 0, []string{"token went back"}},
		{"psql -c 'DROP SCHEMA fencepost_login CASCADE'", 0, []string{"--protect-login"}},
	} {
		d.protect().as("shop").run("pg_dump -Fc -f @@.dump")
		l := d.start("--fence-login", d.expand(fmt.Sprintf("export PGUSER=%s PGOPTIONS=; %s; exit %d", d.administrator, job.script, job.code)))
		l.WantExit(job.code)
		d.contains(l.Stderr.String(), job.warnings...)
	}
}

func expiringPassword(d database) {
	d.asAdmin().run(setUp("--protect-login secret=@@"))
	lock := func(flags, change string) string {
		defer d.admin("ALTER ROLE secret LOGIN VALID UNTIL 'infinity'")
		job := fmt.Sprintf(`env -u PGOPTIONS psql -q -U postgres -c "ALTER ROLE secret %s"`, change)
		return d.as("secret").with("PGPASSWORD=hush").run("fencepost lock @@ --fence-login " + flags + " -- " + job + " 2>&1")
	}
	const expire = "VALID UNTIL 'yesterday'"
	d.equal(lock("--quiet", expire), "")
	d.contains(lock("", expire), "could not check the fence again")
	d.contains(lock("--quiet", "NOLOGIN"), "warning", "not permitted to log in")
}

func connectionLimit(d database) {
	d.admin("CREATE ROLE limited LOGIN IN ROLE shop")
	d.asAdmin().run(setUp("--protect-login limited=@@"))
	d = d.as("limited")
	stalled := d.open("limited", d.takeOver())
	d.admin("ALTER ROLE limited CONNECTION LIMIT 1")
	d.wantRepair("CONNECTION LIMIT")
	stalled.wantEnded()

	// The limit is full only at lock's first attempt.
	d.admin("ALTER ROLE limited CONNECTION LIMIT 0")
	g := d.gateAt("fencepost.lock=connecting", 2)
	l := g.start("--fence-login", "true")
	g.awaitMessage()
	d.admin("ALTER ROLE limited CONNECTION LIMIT -1")
	g.open()
	l.WantExit(0)
}

func foreignConnections(d database) {
	d.admin(fmt.Sprintf(`CREATE EXTENSION dblink; CREATE EXTENSION postgres_fdw;
		CREATE SERVER here FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '%d', dbname '@@');
		CREATE USER MAPPING FOR PUBLIC SERVER here OPTIONS (user 'secret', password 'hush'); GRANT USAGE ON FOREIGN SERVER here TO shop;
		SET ROLE shop; CREATE FOREIGN TABLE remote (n bigint) SERVER here OPTIONS (table_name 'orders')`, d.server.Port))
	writes := []string{`psql -c "INSERT INTO remote VALUES (1)"`, `psql -c "SELECT dblink_exec('here', 'INSERT INTO orders VALUES (1)')"`}
	d.protect()
	for _, write := range writes {
		d.run(fenced + write)
	}
	d.awaitNoSession("jobs")
	d.awaitNoSession("secret")
	d.asAdmin().run(setUp("--unprotect-login jobs --protect-login secret=@@"))
	for _, write := range writes {
		d.as("secret").with("PGPASSWORD=hush").fails(fenced+write, "token_required")
	}
}

func secondLock(d database) {
	d.asAdmin().run(setUp("--protect-login jobs=@@ --protect-login web=@@-inner"))
	const inner = "PGUSER=web fencepost lock @@-inner --fence-login -- " + insert
	d.fails(fenced+"env "+inner, "env -u PGOPTIONS")
	d.run(fenced + "env -u PGOPTIONS " + inner)
}
