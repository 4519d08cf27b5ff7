package fence

import (
	"fmt"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/dbserver"
)

func TestLoginFence(t *testing.T) {
	eachAdministrator(t, func(t *testing.T, server database) {
		for name, check := range map[string]func(database){
			"only the current token connects":    onlyCurrentToken,
			"only the login's sessions end":      sessionsEnd,
			"a pooler":                           loginBehindPooler,
			"no start unless it is in force":     notInForce,
			"a restored dump":                    restoredDump,
			"prepared transactions":              preparedTransactions,
			"other logins don't need the table":  othersUnharmed,
			"the set-up's refusals":              setUpRefusals,
			"repeat and unprotect":               repeatAndUnprotect,
			"no new power":                       loginGivesNoPower,
			"unusual names":                      unusualNames,
			"defaults of the login":              loginDefaults,
			"together with --fence":              bothFences,
			"a repeated set-up blocks nobody":    repeatBlocksNobody,
			"set-ups take turns":                 setUpsTakeTurns,
			"renamed and dropped logins":         renamedAndDropped,
			"a damaged fence":                    damagedFence,
			"a plain dump that the owner loads":  ownerLoadsPlainDump,
			"a replaced database":                replacedDatabase,
			"a password that expires":            expiringPassword,
			"serializable logins":                serializableLogins,
			"the connection limit":               connectionLimit,
			"dblink and postgres_fdw":            foreignConnections,
			"a second lock inside the job":       secondLock,
			"a move":                             func(d database) { moveInOneCommand(d.protect()) },
			"a move after freeing":               func(d database) { moveAfterFreeing(d.protect()) },
			"connecting during a move":           connectDuringMove,
			"a snapshot from before a move":      snapshotBeforeMove,
			"a move with a prepared transaction": moveWithPreparedTransaction,
		} {
			t.Run(name, func(t *testing.T) { check(server.create(t)) })
		}
	})
}

func onlyCurrentToken(d database) {
	d.protect().refuses("jobs", withToken(0), "token_required")
	former := d.takeOver()
	current := d.takeOver()
	d.equal(current, d.expand(withToken(d.admin("SELECT token FROM fencepost_login.tokens")))) // without lock's exemption
	d.open("jobs", current)
	for options, want := range map[string]string{
		"":                                       "token_required",
		"-c fencepost.lease=@@":                  "token_required",
		"-c fencepost.login_lease=":              "token_required",
		"-c fencepost.lock=connecting":           "token_required",
		withToken("none"):                        "token_required",
		current + "0":                            "token_required",
		former:                                   "stale_token",
		former + " -c fencepost.lock=connecting": "only lock may",
		current + " -c fencepost.lease=other":    "wrong_lease",
	} {
		d.refuses("jobs", options, want)
	}
	d.refuses("web", current, "must log in as jobs")
	d.refuses("postgres", former+" -c session_replication_role=replica", "must log in as jobs")
	d.as("web").wantNoStart("PGUSER=jobs")
	d.fails(fenced+"env -u PGOPTIONS "+insert, "token_required")
	d.fails(fenced+fenced+"true", "nested")
	d.fails("fencepost lock other --fence-login -- true", "belongs to lease")
}

func sessionsEnd(d database) {
	d.protect().run(fenced + insert)
	options := d.takeOver()
	idle := d.open("jobs", options)
	stalled := d.open("jobs", options)
	stalled.do("BEGIN; SELECT n FROM orders FOR UPDATE")
	web := d.open("web", "")
	elsewhere := d.create(d.t).open("jobs", "")

	d.run(fenced + "psql -c 'BEGIN; LOCK orders NOWAIT'")

	idle.wantEnded()
	stalled.wantEnded()
	web.do("INSERT INTO orders VALUES (1)")
	elsewhere.do("INSERT INTO orders VALUES (1)")
}

func loginBehindPooler(d database) {
	d.protect()
	for _, setting := range []string{"", "ignore_startup_parameters = options", "ignore_startup_parameters = options\npool_mode = session"} {
		port := fmt.Sprint("PGPORT=", d.server.BouncerWith(d.t.(*testing.T), setting+"\nserver_login_retry = 0", "jobs", "web"))
		d.with(port).wantNoStart("pooler")
		d.fails(fenced+"env "+port+" "+insert, "FATAL")
		d.with(port).as("web").run("psql -c 'TABLE orders'")
	}
	d.equal(d.admin("SELECT count(*) FROM orders"), "0")
}

func notInForce(d database) {
	d.as("postgres").wantNoStart("superuser")
	d.wantRepair("is not protected")
	const emptied = "CREATE OR REPLACE FUNCTION fencepost_login.admit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'"
	damages := map[string]string{
		"ALTER ROLE jobs IN DATABASE @@ RESET ALL":         "is not protected",
		"ALTER EVENT TRIGGER fencepost_login DISABLE":      "disabled",
		"ALTER EVENT TRIGGER fencepost_login ENABLE":       "changed",
		"DROP SCHEMA fencepost_login CASCADE":              "missing",
		"DROP TABLE fencepost_login.tokens":                "does not exist",
		"DELETE FROM fencepost_login.tokens":               "deleted",
		"UPDATE fencepost_login.tokens SET token = 1e18":   "stale_token",
		"ALTER ROLE jobs SET event_triggers = off":         "event_triggers is off",
		"ALTER ROLE jobs SET fencepost.token = 1":          "only lock may",
		"REVOKE ALL ON SCHEMA fencepost_login FROM PUBLIC": "left out the privileges",
		emptied: "changed",
	}
	if d.administrator == hosted { // only the trigger knows the login's lease
		delete(damages, "ALTER ROLE jobs IN DATABASE @@ RESET ALL")
		damages["DROP SCHEMA fencepost_login CASCADE"] = "is not protected"
		damages[emptied] = "is not protected"
	}
	for damage, want := range damages {
		d.admin(damage)
		d.wantRepair(want)
	}
}

func restoredDump(d database) {
	d.protect().run(fenced + insert)
	d.as("shop").run("pg_dump -Fc -f @@.dump")
	restored := d.create(d.t)
	restored.asAdmin().run("pg_restore --clean --if-exists -d @@ " + d.name + ".dump")
	const token = "SELECT max(token) FROM fencepost_login.tokens"
	d.equal(restored.admin(token), d.admin(token))
	restored.wantRepair("is not protected")
}

func preparedTransactions(d database) {
	d.protect().admin("BEGIN; PREPARE TRANSACTION 'of another role'")
	for _, role := range []string{"shop", "NONE"} {
		d.open("jobs", d.takeOver()).do("SET ROLE " + role + "; BEGIN; INSERT INTO orders VALUES (100); PREPARE TRANSACTION 'it''s late'")
		d.wantRepair("prepared transaction")
	}
	d.admin("ROLLBACK PREPARED 'of another role'")
	d.equal(d.admin("SELECT sum(n) FROM orders"), "2")
}

func othersUnharmed(d database) {
	options := d.protect().takeOver()
	othersConnect := func() {
		d.open("web", "")
		d.open("web", "-c fencepost.lease=another -c fencepost.token=1")
	}
	admin := d.open("postgres", "")
	admin.do("BEGIN; LOCK fencepost_login.tokens")
	othersConnect()
	admin.do("ALTER TABLE fencepost_login.tokens DROP token; COMMIT")
	othersConnect()
	d.refuses("jobs", options, "does not exist")
	admin.do("DROP TABLE fencepost_login.tokens CASCADE")
	othersConnect()
	d.refuses("jobs", options, "does not exist")
}

func setUpRefusals(d database) {
	admin := d.asAdmin()
	d.admin("CREATE ROLE chief LOGIN SUPERUSER")
	d.open("web", "")
	for logins, want := range map[string]string{
		"chief=a": "superuser", d.administrator + "=a": "runs this set-up", "web=a": "open sessions", "typo=a": "no login",
		"jobs=a --protect-login jobs=b": "already belongs", "jobs=a --protect-login shop=a": "already belongs",
	} {
		admin.fails(setUp("--protect-login "+logins), want)
	}
	admin.fails(setUp("--unprotect-login typo"), "does not exist")
	d.as("shop").fails(setUp("--protect-login jobs=a"), "permission denied to create event trigger")
	d.open("shop", "").do("CREATE SCHEMA fencepost_login") // so the failures have left nothing
	admin.fails(setUp("--protect-login jobs=a"), "another role owns")
	d.admin("DROP SCHEMA fencepost_login")
	d.admin("CREATE ROLE recreated LOGIN")
	d.open("recreated", "")
	d.admin("DROP ROLE recreated; CREATE ROLE recreated LOGIN")
	admin.fails(setUp("--protect-login recreated=a"), "a dropped login has open sessions")
}

func repeatAndUnprotect(d database) {
	former := d.protect().takeOver()
	job := d.open("jobs", d.takeOver())
	d.equal(d.asAdmin().run(setUp("--protect-login jobs=@@")), "")
	job.do("INSERT INTO orders VALUES (1)")
	job.Close(d.t.Context())
	for range 2 {
		d.asAdmin().run(setUp("--unprotect-login jobs"))
	}
	d.run(insert)
	d.equal(d.admin("SELECT evtenabled FROM pg_event_trigger"), "A")
	d.wantNoStart("is not protected")
	d.protect().refuses("jobs", former, "stale_token")

	migration := d.run("fencepost guard sql --dialect postgres --plain --unprotect-login jobs --protect-login web=@@")
	d.awaitNoSession("jobs")
	d.equal(d.open(d.administrator, "").do("SET search_path = mine;"+migration+"SHOW search_path"), "mine")
	d.refuses("web", former, "stale_token")
}

func loginGivesNoPower(d database) {
	d.admin(`CREATE ROLE loader LOGIN IN ROLE pg_write_all_data, jobs; SET ROLE ` + d.administrator + `;
		ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO shop, PUBLIC; ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO shop;
		ALTER DEFAULT PRIVILEGES REVOKE ALL ON FUNCTIONS FROM PUBLIC`)
	job := d.open("jobs", d.protect().takeOver())
	d.equal(d.admin("SELECT to_regnamespace('fencepost')"), "")
	others := []session{d.open("shop", ""), d.open("loader", ""), d.open("loader", "-c role=jobs")}
	for _, s := range append(others, job) {
		s.fails("UPDATE fencepost_login.tokens SET token = 0", "permission denied")
		s.fails("TRUNCATE fencepost_login.tokens", "permission denied")
		s.fails("CREATE TABLE fencepost_login.mine ()", "permission denied")
		s.fails("DROP SCHEMA fencepost_login CASCADE", "must be owner")
		s.fails("ALTER ROLE CURRENT_USER IN DATABASE @@ SET fencepost.login_lease = '@@'", "permission denied")
	}
	for _, s := range others {
		s.do("SET fencepost.lease = '@@'; SET fencepost.login_lease = '@@'")
		s.fails("SELECT fencepost_login.raise(1000000)", "permission denied")
		s.fails("SELECT fencepost_login.evict(token, '1 min') FROM fencepost_login.tokens", "stale_token")
	}
	job.fails("SELECT fencepost_login.raise(1)", "stale_token")
	job.do("SET ROLE NONE; ALTER ROLE jobs IN DATABASE @@ RESET ALL")
	d.refuses("jobs", "", "token_required")
}

func unusualNames(d database) {
	const login = `Jo'b $$ é\`
	d.admin(`CREATE ROLE "` + login + `" LOGIN IN ROLE shop`)
	d = d.as(login).with("LOGIN="+login, `LEASE=a=b, 'é" $set_up$ {logins} %s \`)
	const job = `fencepost lock "$LEASE" --fence-login -- ` + insert
	_, repair, _ := strings.Cut(d.fails(job, "is not protected"), "run: ")
	d.awaitNoSession(strings.ReplaceAll(login, "'", "''"))
	d.asAdmin().run(repair)
	d.run(job)
	d.fails(insert, "token_required")
	wantWord := func(script, before, after, variable string) {
		_, hint, _ := strings.Cut(d.fails(script, before), before)
		word, _, _ := strings.Cut(hint, after)
		d.run(fmt.Sprintf(`test %s = "$%s"`, word, variable))
	}
	wantWord(insert, "under fencepost lock ", " --fence-login", "LEASE")
	wantWord(fenced+"true", "under: fencepost lock ", " --fence-login", "LEASE")
	wantWord("PGUSER=web "+job, "PGUSER=", ", and use", "LOGIN")
	wantWord(setUp(`--protect-login "$LOGIN=other"`)+" -U "+d.administrator, "add --unprotect-login ", "\n", "LOGIN")
	d.admin(`ALTER ROLE "` + login + `" RENAME TO "$$'new"`)
	d = d.as("$$'new").with("LOGIN=$$'new")
	d.run(job)
	d.asAdmin().run(setUp(`--unprotect-login "$LOGIN"`))
	d.run(insert)
}

// A trigger that wrote anything would fail with these defaults.
func loginDefaults(d database) {
	d.protect().admin("ALTER DATABASE @@ SET default_transaction_read_only = on; ALTER DATABASE @@ SET default_transaction_isolation = serializable")
	former := d.open("jobs", d.takeOver())
	d.equal(d.run(fenced+"psql -Atc 'SELECT current_user; SHOW transaction_read_only; SHOW transaction_isolation'"), "shop\non\nserializable")
	former.wantEnded()
	d.open("web", "")
}

func bothFences(d database) {
	d.asAdmin().run(setUp("--protect-login jobs=@@ --protect orders --takeover-timeout 1h"))
	const both = "fencepost lock @@ --quiet --fence-login --fence orders -- "
	former := d.open("jobs", d.run(both+"printenv PGOPTIONS"))
	former.do("BEGIN; INSERT INTO orders VALUES (100)")
	d.equal(d.run(both+insert), "")
	former.wantEnded()
	d.as("web").fails(insert, "token_required")
	d.fails("fencepost lock @@ --fence orders -- true", "--fence-login")
	d.asAdmin().run(setUp("--remove"))
	d.run(fenced + insert)
	d.equal(d.admin("SELECT sum(n) FROM orders"), "2")
}

func TestLoginFenceOnAnOlderServerNamesTheOtherWay(t *testing.T) {
	t.Parallel()
	d := onServer(t, dbserver.Start(t, guard.Postgres)).as("postgres")
	if d.admin("SHOW server_version_num") >= "17" {
		d = d.on(dbserver.StartPostgres(t, tools.Postgres(t, "16")))
	}
	d.fails(setUp("--protect-login jobs=payroll"), "--fence TABLE")
	d.wantNoStart("--fence TABLE")
}
