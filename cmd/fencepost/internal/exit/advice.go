package exit

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"syscall"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/wire"
)

// KeyFlag is the name of the flag with which a command can be repeated safely.
const KeyFlag = "idempotency-key"

// Explain tells a person what went wrong, and what to do next.
func Explain(w io.Writer, cmd *cobra.Command, err error) {
	var s *statusError
	if errors.As(err, &s) && s.err == nil {
		return // the command that ended so has said why
	}
	fmt.Fprintln(w, display.Printable("fencepost: "+withoutSecrets(err.Error())))
	if next := Advice(cmd, err); next != "" {
		fmt.Fprintln(w, display.Printable(next))
	}
}

// Advice says what to do about an error, or nothing.
func Advice(cmd *cobra.Command, err error) string {
	var m *mistakenError
	var out *client.OutcomeError
	var e *client.Error
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return "Another program uses this port. Stop it, or choose another port: see '" + cmd.CommandPath() + " --help'."
	case errors.As(err, &m):
		return fmt.Sprintf("See '%s --help'.", cmd.CommandPath())
	case errors.As(err, &out) && out.Unknown:
		return adviceOnUnknown(cmd, out.Key)
	case errors.As(err, &out):
		return adviceOnSilence(out.Last)
	case errors.As(err, &e):
		return adviceOn(cmd, e)
	}
	return ""
}

// adviceOnUnknown says how to learn what became of a command. It has to work as printed, so
// what the command made up by itself (key and holder) is given back to it.
func adviceOnUnknown(cmd *cobra.Command, key string) string {
	if cmd.Flags().Lookup(KeyFlag) == nil {
		return "Look at 'fencepost leases' or 'fencepost cluster status', or repeat the same command: it does no harm if it has happened."
	}
	again := "--" + KeyFlag + " " + display.Quoted(key)
	for _, name := range []string{"holder", "from"} { // what the command has filled in by itself
		if f := cmd.Flags().Lookup(name); f != nil && !f.Changed && f.Value.String() != "" {
			again += " --" + name + " " + display.Quoted(f.Value.String())
		}
	}
	where := ""
	if cmd.ArgsLenAtDash() >= 0 {
		where = " before the -- separator"
	}
	// The flags come last, on a line of their own: a key with punctuation after it is another key.
	return "To find out, repeat the same command within ten minutes. It is applied once if you add this" + where + ":\n  " + again
}

// adviceOnSilence says what to do if nobody answered, and the last attempt failed so.
func adviceOnSilence(last error) string {
	var untrusted *tls.CertificateVerificationError
	var op *net.OpError
	switch {
	case errors.As(last, &untrusted):
		return "The server's certificate is not valid: check that --tls-ca has its CA, and that --endpoints has the hosts that it is for."
	case errors.Is(last, http.ErrSchemeMismatch):
		return "The server does not speak TLS: check whether --endpoints should begin with http:// instead."
	case errors.As(last, &op) && op.Op == "remote error": // how crypto/tls reports an alert
		return "The server does not accept your client certificate: check that --tls-cert and --tls-key name the right files."
	}
	var e *client.Error
	if errors.As(last, &e) && e.Code == wire.CodeNoLeader {
		return "The nodes have no leader: it takes a majority of them. 'fencepost cluster status' shows which are down."
	}
	if errors.As(last, &e) && e.Code != "" {
		return "The nodes answer, but cannot do it now. Try again later; 'fencepost cluster status' shows their state."
	}
	return "Check that the nodes are running, and that --endpoints has their addresses."
}

// adviceOn says what to do about a refusal.
func adviceOn(cmd *cobra.Command, e *client.Error) string {
	switch {
	case errors.Is(e, client.ErrHeld):
		if f := cmd.Flags().Lookup("wait"); f != nil && f.Changed {
			return "Try again later, or wait longer. 'fencepost leases' shows all holders."
		}
		return "Try again later, or wait for it with --wait and a duration. 'fencepost leases' shows all holders."
	case errors.Is(e, client.ErrLost) && e.Reason == wire.ReasonWrongLease:
		return "Nothing was changed. Check the name of the lease, and --token as well."
	case errors.Is(e, client.ErrLost):
		return "Stop the work that this lease protects. To go on, acquire the lease again, and read before you write."
	case errors.Is(e, client.ErrWrongLease) && e.Key == "":
		return "Nothing was written. Use a token of the lease that you name, or name the token's lease."
	case errors.Is(e, client.ErrWrongLease):
		return "Nothing was written. Acquire " + display.Quoted(e.Lease) + " to change this key, or have its holder move it: 'fencepost kv move --help'."
	case errors.Is(e, client.ErrStale):
		return "Nothing was written. To go on, acquire the lease again, and read before you write."
	case errors.Is(e, client.ErrNotIssued):
		return "Check the number, and that --endpoints is the right cluster."
	case errors.Is(e, client.ErrMismatch):
		return "Nothing was written. Read the key again before you write."
	case errors.Is(e, client.ErrQuorum):
		return "Bring the others back, or let a new node join first; --force removes it all the same. See 'fencepost cluster status'."
	case errors.Is(e, client.ErrCompacted):
		return fmt.Sprintf("Look at what there is now ('fencepost leases', 'fencepost kv list'), and watch on from there; --from %d is the earliest.", e.Oldest)
	case e.Code == wire.CodeKeyReused:
		return "That --idempotency-key belongs to another request: use a new one, or repeat exactly what was sent with it."
	case e.Code == wire.CodeKeyExpired:
		return "Check whether it has happened ('fencepost leases', 'fencepost kv list'), and only then send it again, without that key."
	case e.Code == wire.CodeOtherCluster:
		return "Nothing was changed. If that is what you want, add --force to replace the keys of this cluster with the other one's."
	case e.Code == wire.CodeTokenRequired:
		return "Every write needs --token with the number that 'fencepost acquire NAME -o token' prints."
	case e.Code == wire.CodeQuotaReached:
		return "This request changed nothing. Make room or raise the limit, and try again; 'fencepost cluster status' shows what is full."
	case e.Status == 429:
		return "This request changed nothing. Wait a little and try again; 'fencepost cluster status' and the metrics show what is full."
	case e.Status == 401:
		return "Set FENCEPOST_AUTH_TOKEN to your token, or --tls-cert to your client certificate."
	case e.Status == 403:
		return "An operator can allow it: 'fencepost auth --help'."
	case e.Code == wire.CodeInvalidRequest && e.Field == wire.FieldConfirmJump:
		return "If that is right, add --confirm-jump to go on: those tokens are gone for good."
	case e.Code == wire.CodeInvalidRequest && e.Field == wire.HeaderFencingGuard:
		return "This lease is shared: add --guard held to the command."
	case e.Code == wire.CodeInvalidRequest && e.Field != "":
		return fmt.Sprintf("Correct %s and try again.", e.Field)
	case e.Code == "":
		return "The answer is not from fencepost: check that --endpoints are right, and whether they need https:// in front."
	}
	return ""
}

// withoutSecrets hides credentials that an error quotes because they were typed in the wrong place:
// a token as 'auth add' makes them, what is attached to a misspelt --auth-token, and a URL's password.
func withoutSecrets(text string) string {
	secrets := regexp.MustCompile(`(fp_)[A-Z2-7]{26}|((?i:auth[-_]token)(?:=|:))[^\s"]+|([/"][^\s"/:@]*:)[^\s"/]+(@)`)
	return secrets.ReplaceAllString(text, "$1$2$3***$4")
}
