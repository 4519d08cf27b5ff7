package options

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cluster"
	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
	"fencepost/internal/endpointlist"
)

// This file warns about settings that are ignored, adjusted, or probably mistaken. They are warnings and not errors,
// because a command line that worked with an earlier release has to keep working.

// A flagReview collects the warnings about one command's settings. Fill calls its check methods.
type flagReview struct {
	*pflag.FlagSet
	cmd      *cobra.Command
	command  string // such as "kv put"
	warnings []string
}

// warnIf adds a warning that begins with the flag's name, if condition is true and the flag was set.
func (r *flagReview) warnIf(flag string, condition bool, format string, args ...any) {
	if condition && r.Changed(flag) {
		r.warnings = append(r.warnings, "--"+flag+" "+fmt.Sprintf(format, args...))
	}
}

// text returns a flag's value, or "" if the command has no such flag.
func (r *flagReview) text(flag string) string {
	if f := r.Lookup(flag); f != nil {
		return f.Value.String()
	}
	return ""
}

// number returns a flag's value as a number, or 0 if the command has no such flag.
func (r *flagReview) number(flag string) uint64 {
	n, _ := Decimal[uint64](r.text(flag))
	return n
}

// duration returns a flag's value as a duration, or 0 if the command has no such flag or the value is no duration.
func (r *flagReview) duration(flag string) time.Duration {
	d, _ := time.ParseDuration(r.text(flag))
	return d
}

func (r *flagReview) commandHas(traits ...CommandTrait) bool { return CommandHas(r.cmd, traits...) }

// isClient reports whether the command talks to a cluster as its client. All commands do, unless they or a parent are
// marked as local. The trait Client overrides a local parent.
func (r *flagReview) isClient() bool {
	return r.commandHas(Client) || !r.commandHas(Local, ObviouslyLocal)
}

// ignores reports whether the command has no use for the global flag f. A client uses all of them.
func (r *flagReview) ignores(f *pflag.Flag) bool {
	if r.isClient() {
		return false
	}
	unusedTLS := Has(f, TLS) && !r.commandHas(UsesTLS)
	unusedTimeout := f.Name == "timeout" && !r.commandHas(UsesTimeout)
	return Has(f, ClientOnly) || unusedTLS || unusedTimeout
}

// checkGlobalFlags warns about global flags that the command does not use. It must run before the environment and the
// configuration file are applied: all commands share those, so an unused setting there is normal.
func (r *flagReview) checkGlobalFlags() {
	const unused = "is ignored: '%s' does not use it"
	r.Visit(func(f *pflag.Flag) {
		// An ObviouslyLocal command gets no such warning, because shell aliases pass these flags to every command.
		r.warnIf(f.Name, r.ignores(f) && !r.commandHas(ObviouslyLocal), unused, r.command)
	})
	r.warnIf("output", r.text("output") == "json" && r.commandHas(NoJSON), unused, r.command)
}

// checkValues warns about values that are empty, get rounded or capped, or have no effect. It runs after all sources
// have been applied.
func (r *flagReview) checkValues() {
	// An empty value often comes from a shell variable that was not set. It counts as left out if the flag's default
	// is empty, too.
	r.Visit(func(f *pflag.Flag) {
		empty := f.Value.String() == "" || f.Value.Type() == "stringSlice" && f.Value.String() == "[]"
		r.warnIf(f.Name, empty && f.DefValue == "" && !Has(f, HandlesEmpty), "is empty, and counts as left out")
	})
	// The API takes whole milliseconds, so a duration with the trait Milliseconds is rounded up. The comparison with
	// MaxSpan, the greatest duration that a user can type, excludes "--wait forever".
	r.Visit(func(f *pflag.Flag) {
		d := r.duration(f.Name)
		r.warnIf(f.Name, Has(f, Milliseconds) && d%time.Millisecond != 0 && d <= MaxSpan, "%s is not a whole number of milliseconds: using %s", d, d.Truncate(time.Millisecond)+time.Millisecond)
	})
	switch r.command {
	case "server":
		r.checkServerValues()
		r.warnIfDataDirMissing()
		r.checkDataOwner(r.text("data-dir"))
	case "dev":
		r.checkDataOwner(filepath.Join(r.text("data-dir"), "n1")) // the directory of dev's first node
	case "recover":
		// Recovery replaces a node's log, Raft snapshots and identity file. Warn if one of them is a symbolic link.
		for _, name := range []string{"raft.db", "snapshots", "node.json"} {
			target, err := os.Readlink(filepath.Join(r.text("data-dir"), name))
			r.warnIf("data-dir", err == nil, "has a link from %s to %s: the recovered data takes the place of the link, and its target is no longer used", name, target)
		}
	case "auth add", "auth remove", "auth rotate", "auth rotate-secret", "auth grant", "auth revoke":
		// Saving replaces the file with a new one, so its other hard links are not updated.
		if info, err := os.Stat(r.text("auth-file")); err == nil && info.Mode().IsRegular() && datadir.StatOf(info).Links > 1 {
			r.warnings = append(r.warnings, "--auth-file has other hard links, which keep the old content: a node that reads one of them still accepts the old tokens")
		}
	case "lock":
		// If renewals fail, lock sends TERM at most a fifth of the TTL before it must send KILL.
		requested, limit := r.duration("kill-after"), r.duration("ttl")/lock.TermLeadDivisor
		r.warnIf("kill-after", requested > limit, "%s is more than a fifth of --ttl: using %s if the lease runs out", requested, limit)
	case "kv move":
		r.warnIf("to-token", r.text("open") == "true", "is ignored with --open")
		r.warnIf("from", r.text("force") == "true", "is ignored with --force: the key is taken from whichever lease has it")
	case "debug log":
		r.warnIf("to", r.number("to") == 0, "0 counts as left out: printing up to the last entry")
	case "watch":
		r.warnIf("from", r.number("from") == 0, "0 counts as left out: watching from now on. The first index is 1")
		kinds, _ := r.GetStringSlice("kind")
		r.warnIf("renewals", r.text("renewals") == "true" && len(kinds) > 0 && !slices.Contains(kinds, wire.WatchLease), "is ignored: --kind does not include lease")
	}
}

// ClearTextWarnings returns a warning if some endpoints use plain HTTP. Call it only if the user asks for TLS, with a
// TLS flag or an https:// endpoint. Each endpoint must already have its scheme.
//
// The Go client logs a similar warning. But the subcommands don't print that log record, and may create several
// clients or none.
func ClearTextWarnings(cmd *cobra.Command, endpoints []string) []string {
	r := &flagReview{FlagSet: cmd.Flags(), cmd: cmd}
	if !r.isClient() {
		return nil
	}
	// No endpoint uses TLS. Warn if a TLS flag is set nevertheless, and name --tls-ca, or else --tls-cert.
	if !slices.ContainsFunc(endpoints, endpointlist.UsesTLS) {
		flag := "tls-ca"
		if r.text(flag) == "" {
			flag = "tls-cert"
		}
		r.warnIf(flag, r.text(flag) != "", "is ignored, and the connection is not encrypted: no endpoint begins with https://")
		return r.warnings
	}
	// Some endpoints use TLS. Warn about those that don't.
	if plain := withoutTLS(endpoints); len(plain) > 0 {
		return []string{PlainHTTPWarning(plain...)}
	}
	return nil
}

// PlainHTTPWarning returns the text of the warning that these endpoints use plain HTTP.
func PlainHTTPWarning(endpoints ...string) string {
	return "endpoint " + strings.Join(endpoints, ", ") +
		" does not use TLS, so requests and any auth token travel in clear text; write it with https://"
}

// withoutTLS returns the endpoints that use plain HTTP.
func withoutTLS(endpoints []string) (plain []string) {
	// A URL with these characters may contain a secret, which a warning must not print. The client refuses it anyway.
	if strings.ContainsAny(strings.Join(endpoints, ","), "@?#") {
		return nil
	}
	for _, endpoint := range endpoints {
		if strings.HasPrefix(endpoint, "http://") && !slices.Contains(plain, endpoint) {
			plain = append(plain, endpoint)
		}
	}
	return plain
}

// checkEmptyVariables warns if the environment variable of a SafetyCheck flag is set but empty. The command that
// should have produced its value may have failed. FENCEPOST_LEASE gets no warning if --token was given, because
// fromEnvironment then ignores it anyway.
func (r *flagReview) checkEmptyVariables() {
	r.VisitAll(func(f *pflag.Flag) {
		value, set := os.LookupEnv(Variable(f.Name))
		setButEmpty := set && value == ""
		overridden := f.Changed || f.Name == "lease" && r.Changed("token")
		if setButEmpty && !r.ignores(f) && Has(f, SafetyCheck) && !overridden {
			r.warnings = append(r.warnings, Variable(f.Name)+" is empty, and counts as left out")
		}
	})
}

// checkNames warns about names and prefixes, in flags and in the first argument, that are taken literally but were
// probably not meant that way. access.ReviewName and access.ReviewPrefix return such a warning as an error, or nil.
// An example is a name in an unusual Unicode form, which looks like another name but is not the same.
func (r *flagReview) checkNames(args []string) {
	warn := func(what string, err error) {
		if err != nil {
			r.warnings = append(r.warnings, what+" "+err.Error())
		}
	}
	r.Visit(func(f *pflag.Flag) {
		if Has(f, LeaseName) {
			warn("--"+f.Name, access.ReviewName(f.Value.String()))
		}
	})
	warn("--prefix", access.ReviewPrefix(r.text("prefix")))
	switch {
	case len(args) == 0:
	case r.commandHas(PrefixArgument):
		warn("the prefix", access.ReviewPrefix(args[0]))
	case r.commandHas(LeaseArgument, KeyArgument):
		warn("the name", access.ReviewName(args[0]))
	}
}

// checkServerValues warns about flags of 'fencepost server' that a limit or another setting overrides.
func (r *flagReview) checkServerValues() {
	trailing := r.number("trailing-entries")
	r.warnIf("trailing-entries", trailing < cluster.MinTrailingEntries, "%d is below the minimum: using %d", trailing, cluster.MinTrailingEntries)
	queue, waiters := r.number("max-queue"), r.number("max-waiters")
	r.warnIf("max-queue", queue > waiters, "%d is above --max-waiters: using %d", queue, waiters)
	peers, _ := r.GetStringSlice("peers")
	r.warnIf("expect", r.number("expect") < uint64(len(peers)), "%d is below the number of --peers: a new cluster waits for all %d", r.number("expect"), len(peers))
	limit := os.Getenv("GOMEMLIMIT")
	r.warnIf("memory-limit", limit != "" && limit != r.text("memory-limit"), "%s is ignored because GOMEMLIMIT is set: using %s", r.text("memory-limit"), limit)
	r.warnIf("insecure-no-auth", r.text("insecure-no-auth") == "true" && r.text("auth-file") != "", "is ignored: clients have to authenticate, as --auth-file says")
}

// checkDataOwner warns if root is about to run a node whose data in dir belongs to another user.
func (r *flagReview) checkDataOwner(dir string) {
	// Take the owner of node.json, the node's identity file, or else that of the directory.
	info, err := os.Stat(filepath.Join(dir, "node.json"))
	if err != nil {
		info, err = os.Stat(dir)
	}
	if err == nil {
		owner := datadir.StatOf(info)
		r.warnIf("data-dir", os.Geteuid() == 0 && owner.UID != 0,
			"belongs to user %d, but new files in it will be root's. Before that user starts the node again, run: chown -R %[1]d:%d %s",
			owner.UID, owner.GID, display.Quoted(r.text("data-dir")))
	}
}

// checkMisspeltVariables warns about FENCEPOST_* variables that set no flag, but closely resemble the variable of one
// of cmd's flags. Other unknown variables are normal: Kubernetes sets FENCEPOST_SERVICE_HOST, for example.
func (r *flagReview) checkMisspeltVariables(cmd *cobra.Command) {
	const minNameLength = len("FENCEPOST_") + 6 // a shorter name would resemble too many flags
	// Cobra offers its spelling suggestions only for commands, so make a dummy command of each variable's name.
	names := &cobra.Command{SuggestionsMinimumDistance: 2} // at most two edits count as similar
	r.VisitAll(func(f *pflag.Flag) {
		names.AddCommand(&cobra.Command{Use: Variable(f.Name), Run: func(*cobra.Command, []string) {}})
	})
	for _, pair := range os.Environ() {
		name, value, _ := strings.Cut(pair, "=")
		if !strings.HasPrefix(name, "FENCEPOST_") || len(name) < minNameLength || value == "" || setsAFlag(cmd.Root(), name) {
			continue
		}
		if similar := names.SuggestionsFor(name); len(similar) > 0 {
			r.warnings = append(r.warnings, fmt.Sprintf("%s is ignored: did you mean %s?", name, similar[0]))
		}
	}
}

// setsAFlag reports whether name is the environment variable of a flag of cmd, or of any command below it.
func setsAFlag(cmd *cobra.Command, name string) (sets bool) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { sets = sets || Variable(f.Name) == name })
	return sets || slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return setsAFlag(sub, name) })
}
