package fence

import "fmt"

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
	d.equal(d.asAdmin().run(setUp(move)), "")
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

	d.open("jobs", options).do("DISCARD ALL") // the guide states this limit: the move can't tell this session from the next
	harmless := d.open("jobs", "")
	d.asAdmin().run(setUp("--unprotect-login jobs"))
	d.contains(d.asAdmin().run(setUp("--protect-login web=@@")), "login jobs has connected since it was freed")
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

// The former holder's connection takes its snapshot during the move, and is checked after it.
func snapshotBeforeMove(server database) {
	for _, freedEarlier := range []bool{false, true} {
		d := server.create(server.t).protect()
		const isolation = " -c default_transaction_isolation=serializable"
		options := d.takeOver() + isolation + " -c application_name=stalled"
		d.awaitNoSession("jobs")
		if freedEarlier {
			d.asAdmin().run(setUp("--unprotect-login jobs"))
		}
		d.admin(stallFunction + "; CREATE EVENT TRIGGER earlier ON login EXECUTE FUNCTION stall()")
		admin := d.open(d.administrator, "")
		admin.do("BEGIN; SELECT pg_advisory_lock(1);" + d.plainSetUp(move))
		outcome := inBackground(func() error {
			former, err := d.dial("jobs", options)
			if err == nil {
				_, err = former.try("INSERT INTO orders VALUES (1)")
			}
			return err
		})
		d.await("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'advisory' AND datname = '@@'")
		admin.do("COMMIT")
		d.open("web", d.as("web").takeOver()+isolation)
		admin.do("SELECT pg_advisory_unlock(1)")
		d.contains(fmt.Sprint(<-outcome), "wrong_lease")
	}
}

func moveWithPreparedTransaction(d database) {
	d.protect().run(fenced + `psql -c "SET ROLE NONE; BEGIN; INSERT INTO orders VALUES (1); PREPARE TRANSACTION 'moved'"`)
	d.awaitNoSession("jobs")
	d.asAdmin().fails(setUp(move), "ROLLBACK PREPARED 'moved'")
	d.admin("ROLLBACK PREPARED 'moved'")
	d.asAdmin().run(setUp(move))
}
