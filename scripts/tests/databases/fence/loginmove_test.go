package fence

const (
	move        = "--unprotect-login jobs --protect-login web=@@"
	moveRefused = "login jobs has open sessions"
)

func moveInOneCommand(d database) {
	options := d.takeOver()
	former := d.open("jobs", options)
	former.do("DISCARD ALL") // as a pool does; it releases the session's advisory lock
	d.asAdmin().fails(setUp(move), moveRefused)
	d.asAdmin().fails(setUp("--plain "+move)+" -v ON_ERROR_STOP=1", moveRefused)
	d.refuses("jobs", "", "token_required")

	former.Close(d.t.Context())
	d.awaitNoSession("jobs")
	d.asAdmin().run(setUp(move))
	d.refuses("jobs", options, "must log in as web")
	d.open("jobs", "")
	d.asAdmin().run(setUp(move))
	d.as("web").run(fenced + insert)
}

func moveAfterFreeing(d database) {
	options := d.takeOver()
	former := d.open("jobs", options)
	former.do("DISCARD ALL")
	d.asAdmin().run(setUp("--unprotect-login jobs"))
	d.asAdmin().fails(setUp("--protect-login web=@@"), moveRefused)
	former.Close(d.t.Context())
	d.awaitNoSession("jobs")

	reconnected := d.open("jobs", options)
	d.asAdmin().fails(setUp("--protect-login web=@@"), moveRefused)
	reconnected.Close(d.t.Context())
	d.awaitNoSession("jobs")

	harmless := d.open("jobs", "")
	d.asAdmin().run(setUp("--unprotect-login jobs"))
	d.asAdmin().run(setUp("--protect-login web=@@"))
	d.as("web").run(fenced + insert)
	harmless.do("INSERT INTO orders VALUES (1)")
}

func connectDuringMove(d database) {
	options := d.protect().takeOver()
	d.awaitNoSession("jobs")
	admin := d.open(d.administrator, "")
	admin.do("BEGIN;" + d.plainSetUp(move))
	d.refuses("jobs", options, "is moving")
	d.open("shop", "")
	admin.do("ROLLBACK")
	d.open("jobs", options)
}

func moveWithPreparedTransaction(d database) {
	d.protect().run(fenced + `psql -c "SET ROLE NONE; BEGIN; INSERT INTO orders VALUES (1); PREPARE TRANSACTION 'moved'"`)
	d.awaitNoSession("jobs")
	d.asAdmin().fails(setUp(move), "ROLLBACK PREPARED 'moved'")
	d.admin("ROLLBACK PREPARED 'moved'")
	d.asAdmin().run(setUp(move))
}
