package exit

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/wire"
	"fencepost/internal/causes"
	"fencepost/internal/noroom"
)

// This file prints a subcommand's error, followed by advice on what to do about it.

// IdempotencyKeyFlag is the name of the flag with which a command can be repeated safely.
const IdempotencyKeyFlag = "idempotency-key"

// Explain prints err, with any secrets in it masked, and then the advice for it.
func Explain(w io.Writer, cmd *cobra.Command, err error) {
	if s, ok := errors.AsType[*codeError](err); ok && s.err == nil {
		return // only an exit code: the subcommand has already printed the reason
	}
	// noroom.Explain adds a hint about inodes if a file could not be created for lack of space.
	fmt.Fprintln(w, display.Printable("fencepost: "+withoutSecrets(noroom.Explain(err).Error())))
	if next := Advice(cmd, err); next != "" {
		fmt.Fprintln(w, display.Printable(next))
	}
}

// Advice returns what the user should do about err, or "" if there is no advice.
func Advice(cmd *cobra.Command, err error) string {
	var explicit *codeError          // made by UsageError or With
	var outcome *client.OutcomeError // the call ended without an answer that decides it
	var refusal *client.Error        // the cluster has answered no
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return "Another program uses this port. Stop it, or choose another port: see '" + cmd.CommandPath() + " --help'."
	case errors.As(err, &explicit) && explicit.pointsToHelp:
		return fmt.Sprintf("See '%s --help'.", cmd.CommandPath())
	case errors.As(err, &outcome) && outcome.Unknown && causes.IsSlow(causes.Of(outcome)):
		return adviceOnSlow + "\n" + adviceOnUnknown(cmd, outcome.Key)
	case errors.As(err, &outcome) && outcome.Unknown: // the change may have been applied
		return adviceOnUnknown(cmd, outcome.Key)
	case errors.As(err, &outcome): // it was definitely not applied
		return adviceOnUnavailable(cmp.Or(causes.Of(outcome), outcome.Last))
	case errors.As(err, &refusal):
		return adviceOnRefusal(cmd, refusal)
	}
	return ""
}

// adviceOnUnknown says how to learn the outcome of a request that may have been applied: by repeating the command
// with the same idempotency key. The retry must be the same request. But if the user left out --holder or --from, the
// command has chosen a value itself, and might choose another next time. So the advice includes those values.
func adviceOnUnknown(cmd *cobra.Command, idempotencyKey string) string {
	if cmd.Flags().Lookup(IdempotencyKeyFlag) == nil {
		return "Look at 'fencepost leases' or 'fencepost cluster status', or repeat the same command: it does no harm if it has happened."
	}
	flagsToAdd := "--" + IdempotencyKeyFlag + " " + display.Quoted(idempotencyKey)
	for _, name := range []string{"holder", "from"} {
		if f := cmd.Flags().Lookup(name); f != nil && !f.Changed && f.Value.String() != "" {
			flagsToAdd += " --" + name + " " + display.Quoted(f.Value.String())
		}
	}
	where := ""
	if hasDash := cmd.ArgsLenAtDash() >= 0; hasDash { // flags after a "--" are not read
		where = " before the -- separator"
	}
	// The flags come last, on a line of their own, so that nobody copies punctuation as part of the idempotency key.
	return "To find out, repeat the same command within ten minutes. It is applied once if you add this" + where + ":\n  " + flagsToAdd
}

const (
	adviceOnSlow = "A node was connected, but did not answer in time. If the network or the cluster is slow, raise --timeout. 'fencepost cluster status' shows if a node hangs."
	// The Raft port speaks TLS, too, but with its own certificates.
	adviceOnPort = " Also check that each endpoint has the API's port, and not the Raft port."
)

// adviceOnUnavailable returns the advice for a call that no node has served. lastErr is the most telling error of its
// attempts.
func adviceOnUnavailable(lastErr error) string {
	var untrusted *tls.CertificateVerificationError
	var invalid x509.CertificateInvalidError
	var op *net.OpError
	switch {
	case errors.As(lastErr, &invalid) && invalid.Reason == x509.Expired:
		return "The server's certificate or its CA has expired, or a clock is wrong: see 'fencepost init renew --help'."
	case errors.As(lastErr, &untrusted):
		return "The server's certificate is not valid: check that --tls-ca has its CA, and that --endpoints has the hosts that it is for." + adviceOnPort
	case errors.Is(lastErr, http.ErrSchemeMismatch):
		return "The server does not speak TLS: check whether --endpoints should begin with http:// instead."
	case errors.As(lastErr, &op) && op.Op == "remote error": // crypto/tls reports the server's TLS alert this way
		return "The server does not accept your client certificate: check that --tls-cert and --tls-key name the right files." + adviceOnPort
	case causes.IsSlow(lastErr):
		return adviceOnSlow
	}
	var e *client.Error
	if errors.As(lastErr, &e) && e.Code == wire.CodeNoLeader {
		return "The nodes that answer have no leader: that takes a majority of the members. 'fencepost cluster status' shows which are down or removed."
	}
	if errors.As(lastErr, &e) && e.Code == wire.CodeUnauthenticated { // the client has retried it, as during a rotation
		return "The nodes no longer accept your auth token: its principal may have been removed, or the token replaced."
	}
	if errors.As(lastErr, &e) && e.Code != "" { // only a node's answer has a code
		return "The nodes answer, but cannot do it now. Try again later; 'fencepost cluster status' shows their state."
	}
	return "Check that the nodes are running, and that --endpoints has their addresses."
}

// adviceOnRefusal returns the advice for a refusal by the cluster, or "". The first rule that applies wins.
func adviceOnRefusal(cmd *cobra.Command, e *client.Error) string {
	for _, rule := range []struct {
		applies bool
		advice  string
	}{
		{errors.Is(e, client.ErrHeld), adviceOnHeld(cmd)},
		{errors.Is(e, client.ErrLost) && e.Reason == wire.ReasonWrongLease, "Nothing was changed. Check the name of the lease, and --token as well."},
		{errors.Is(e, client.ErrLost), "Stop the work that this lease protects. To go on, acquire the lease again, and read before you write."},
		// ErrWrongLease has three cases. Without e.Key, the token is not of the lease that the write named. Otherwise
		// another lease owns the key, and e.Lease is its name, if the answer tells it.
		{errors.Is(e, client.ErrWrongLease) && e.Key == "", "Nothing was written. Use a token of the lease that you name, or name the token's lease."},
		{errors.Is(e, client.ErrWrongLease) && e.Lease == "", "Nothing was written. Only the holder of the key's lease can change it, or move it: 'fencepost kv move --help'."},
		{errors.Is(e, client.ErrWrongLease), "Nothing was written. Acquire " + display.Quoted(e.Lease) + " to change this key, or have its holder move it: 'fencepost kv move --help'."},
		{errors.Is(e, client.ErrStale), "Nothing was written. To go on, acquire the lease again, and read before you write."},
		{errors.Is(e, client.ErrNotIssued), "Check the number, and that --endpoints is the right cluster."},
		{errors.Is(e, client.ErrMismatch), "Nothing was written. Read the key again before you write."},
		{errors.Is(e, client.ErrQuorum), "Nothing was changed. 'fencepost cluster status' shows the members."},
		// A watch has asked for events that are no longer kept.
		{errors.Is(e, client.ErrCompacted), fmt.Sprintf("Look at what there is now ('fencepost leases', 'fencepost kv list'), and watch on from there; --from %d is the earliest.", e.Oldest)},
		{e.Code == wire.CodeKeyReused, "That --idempotency-key belongs to another request: use a new one, or repeat exactly what was sent with it."},
		{e.Code == wire.CodeKeyExpired, "Check whether it has happened ('fencepost leases', 'fencepost kv list'), and only then send it again, without that key."},
		{e.Code == wire.CodeOtherCluster, "Nothing was changed. If that is what you want, add --force to replace the keys of this cluster with the other one's."},
		{e.Code == wire.CodeTokenRequired, "Every write needs --token with the number that 'fencepost acquire NAME -o token' prints."},
		{e.Code == wire.CodeQuotaReached, "This request changed nothing. Make room or raise the limit, and try again; 'fencepost cluster status' shows what is full."},
		{e.Status == http.StatusTooManyRequests, "This request changed nothing. Wait a little and try again; 'fencepost cluster status' and the metrics show what is full."},
		{e.Status == http.StatusUnauthorized, "Set FENCEPOST_AUTH_TOKEN to your token, --auth-token-file to a file with it, or --tls-cert to your client certificate."},
		{e.Status == http.StatusForbidden, "An operator can allow it: 'fencepost auth --help'."},
		// e.Field names the invalid part of the request. FieldConfirmJump: a restore would skip over half of all
		// tokens. HeaderFencingGuard: the guard mode does not suit a shared lease.
		{e.Code == wire.CodeInvalidRequest && e.Field == wire.FieldConfirmJump, "If that is right, add --confirm-jump to go on: those tokens are gone for good."},
		{e.Code == wire.CodeInvalidRequest && e.Field == "above", "Nothing was changed."},
		{e.Code == wire.CodeInvalidRequest && e.Field == wire.HeaderFencingGuard, "This lease is shared: add --guard held to the command."},
		{e.Code == wire.CodeInvalidRequest && e.Field != "", fmt.Sprintf("Correct %s and try again.", e.Field)},
		// An answer without a code did not come from the API.
		{e.Code == "", "Check that --endpoints are right, and whether they need https:// in front."},
	} {
		if rule.applies {
			return rule.advice
		}
	}
	return ""
}

// adviceOnHeld returns the advice for a lease that somebody else holds. The 'fencepost leases' command that it
// suggests names the lease, because the user may not have permission to list all leases.
func adviceOnHeld(cmd *cobra.Command) string {
	f := cmd.Flags()
	wait := f.Lookup("wait")
	advice := "Try again later, or wait for it with --wait and a duration."
	if wait != nil && (wait.Changed || wait.DefValue != "") { // --wait was given, or has a default, as in lock
		advice = "Try again later, or wait longer."
	}
	if f.Changed(IdempotencyKeyFlag) { // the same idempotency key would only return this refusal again
		advice += " Use a new --" + IdempotencyKeyFlag + " for that."
	}
	name := f.Arg(0)
	// Add the suggestion only for a command that has --wait (acquire and lock). Its first argument names the lease.
	if wait == nil || name == "" {
		return advice
	}
	command := "fencepost leases "
	if strings.HasPrefix(name, "-") {
		command += "-- "
	}
	return advice + " To see its holders: " + command + display.Quoted(name)
}

// withoutSecrets masks credentials in an error message, which may quote them if the user typed them in the wrong
// place. It masks:
//   - an invalid value of --token or --to-token, which may be an auth token;
//   - an auth token in the form that 'auth add' generates;
//   - the text after "auth-token=" and similar spellings, as in a misspelt flag;
//   - the password in a URL.
func withoutSecrets(text string) string {
	badToken := regexp.MustCompile(`invalid argument "(?:[^"\\]|\\.)+"( for "--(?:to-)?token" flag.*)`) // matches pflag's wording
	text = badToken.ReplaceAllString(text, `invalid argument "***"$1. An auth token belongs in FENCEPOST_AUTH_TOKEN`)
	// The three alternatives match a generated auth token, "auth-token=…", and the password in "user:password@".
	// Their groups capture the text around the secret, which the replacement keeps.
	secrets := regexp.MustCompile(`(fp_)[A-Z2-7]{26}|((?i:auth[-_]token)(?:=|:))[^\s"]+|([/"][^\s"/:@]*:)[^\s"/]+(@)`)
	return secrets.ReplaceAllString(text, "$1$2$3***$4")
}
