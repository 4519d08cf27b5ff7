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
)

// A setting that is not used as given gets a warning, not an error: a command line that
// worked with an earlier release has to keep working.

// A flagReview collects the warnings about one command's settings.
type flagReview struct {
	*pflag.FlagSet
	cmd      *cobra.Command
	command  string // such as "kv put"
	warnings []string
}

// note warns about a flag that was set, if when is true.
func (r *flagReview) note(flag string, when bool, format string, args ...any) {
	if when && r.Changed(flag) {
		r.warnings = append(r.warnings, "--"+flag+" "+fmt.Sprintf(format, args...))
	}
}

func (r *flagReview) text(flag string) string {
	if f := r.Lookup(flag); f != nil {
		return f.Value.String()
	}
	return ""
}

// number and duration are zero for a flag that the command does not have.
func (r *flagReview) number(flag string) uint64 {
	n, _ := Decimal[uint64](r.text(flag))
	return n
}

func (r *flagReview) duration(flag string) time.Duration {
	d, _ := time.ParseDuration(r.text(flag))
	return d
}

func (r *flagReview) is(traits ...CommandTrait) bool { return CommandHas(r.cmd, traits...) }

func (r *flagReview) isClient() bool { return r.is(Client) || !r.is(Local, ObviouslyLocal) }

// ignores reports whether the command has no use for a global flag.
func (r *flagReview) ignores(f *pflag.Flag) bool {
	return !r.isClient() && (Has(f, Connection) || Has(f, TLS) && !r.is(UsesTLS) || f.Name == "timeout" && !r.is(UsesTimeout))
}

// globalFlags looks at the command line alone: all commands share the environment and the file.
func (r *flagReview) globalFlags() {
	const unused = "is ignored: '%s' does not use it"
	r.Visit(func(f *pflag.Flag) {
		r.note(f.Name, r.ignores(f) && !r.is(ObviouslyLocal), unused, r.command)
	})
	r.note("output", r.text("output") == "json" && r.is(NoJSON), unused, r.command)
}

// values looks at the settings from all sources.
func (r *flagReview) values() {
	r.Visit(func(f *pflag.Flag) { // often a shell variable that was not set
		empty := f.Value.String() == "" || f.Value.Type() == "stringSlice" && f.Value.String() == "[]"
		r.note(f.Name, empty && f.DefValue == "" && !Has(f, HandlesEmpty), "is empty, and counts as left out")
	})
	r.Visit(func(f *pflag.Flag) {
		d := r.duration(f.Name)
		r.note(f.Name, Has(f, Milliseconds) && d%time.Millisecond != 0 && d <= MaxSpan, "%s is not a whole number of milliseconds: using %s", d, d.Truncate(time.Millisecond)+time.Millisecond)
	})
	if r.isClient() {
		r.clearText()
	}
	switch r.command {
	case "server":
		r.serverValues()
		r.newDataHere()
		r.dataOwner(r.text("data-dir"))
	case "dev":
		r.dataOwner(filepath.Join(r.text("data-dir"), "n1"))
	case "recover":
		for _, name := range []string{"raft.db", "snapshots", "node.json"} {
			target, err := os.Readlink(filepath.Join(r.text("data-dir"), name))
			r.note("data-dir", err == nil, "has a link from %s to %s: the recovered data takes the place of the link, and its target is no longer used", name, target)
		}
	case "auth add", "auth remove", "auth rotate", "auth rotate-secret", "auth grant", "auth revoke":
		if info, err := os.Stat(r.text("auth-file")); err == nil && info.Mode().IsRegular() && datadir.StatOf(info).Links > 1 {
			r.warnings = append(r.warnings, "--auth-file has other hard links, which keep the old content: a node that reads one of them still accepts the old tokens")
		}
	case "lock":
		asked, most := r.duration("kill-after"), r.duration("ttl")/lock.LossParts
		r.note("kill-after", asked > most, "%s is more than a fifth of --ttl: using %s if the lease runs out", asked, most)
	case "kv move":
		r.note("to-token", r.text("open") == "true", "is ignored with --open")
		r.note("from", r.text("force") == "true", "is ignored with --force: the key is taken from whichever lease has it")
	case "debug log":
		r.note("to", r.number("to") == 0, "0 counts as left out: printing up to the last entry")
	case "watch":
		r.note("from", r.number("from") == 0, "0 counts as left out: watching from now on. The first index is 1")
		kinds, _ := r.GetStringSlice("kind")
		r.note("renewals", r.text("renewals") == "true" && len(kinds) > 0 && !slices.Contains(kinds, wire.WatchLease), "is ignored: --kind does not include lease")
	}
}

// clearText warns once of endpoints without TLS, if other settings show that TLS is wanted.
// The client logs this, too, but a command may make several clients or none, and does not print that record.
func (r *flagReview) clearText() {
	if !strings.Contains(strings.ToLower(r.text("endpoints")), "https://") {
		flag := "tls-ca"
		if r.text(flag) == "" {
			flag = "tls-cert"
		}
		r.note(flag, r.text(flag) != "", "is ignored, and the connection is not encrypted: no endpoint begins with https://")
		return
	}
	endpoints, _ := r.GetStringSlice("endpoints")
	if plain := withoutTLS(strings.Join(endpoints, ",")); len(plain) > 0 {
		r.warnings = append(r.warnings, "endpoint "+strings.Join(plain, ", ")+
			" does not use TLS, so requests and any auth token travel in clear text; write it with https://")
	}
}

// withoutTLS returns the endpoints of a list that use plain HTTP.
func withoutTLS(list string) (plain []string) {
	if strings.ContainsAny(list, "@?#") { // it may have a secret, and the client refuses it
		return nil
	}
	for endpoint := range strings.SplitSeq(list, ",") {
		endpoint = strings.TrimSpace(endpoint)
		if endpoint != "" && !strings.Contains(endpoint, "://") {
			endpoint = "http://" + endpoint
		}
		if strings.HasPrefix(strings.ToLower(endpoint), "http://") && !slices.Contains(plain, endpoint) {
			plain = append(plain, endpoint)
		}
	}
	return plain
}

// emptyVariables warns about a condition or guard whose variable is set, but empty: perhaps the
// command failed that should have printed its value.
func (r *flagReview) emptyVariables() {
	r.VisitAll(func(f *pflag.Flag) {
		value, set := os.LookupEnv(Variable(f.Name))
		if set && value == "" && !r.ignores(f) && Has(f, Check) && !f.Changed && (f.Name != "lease" || !r.Changed("token")) {
			r.warnings = append(r.warnings, Variable(f.Name)+" is empty, and counts as left out")
		}
	})
}

// names warns about names and prefixes that are taken literally, but probably not meant so.
func (r *flagReview) names(args []string) {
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
	case r.is(PrefixArgument):
		warn("the prefix", access.ReviewPrefix(args[0]))
	case r.is(LeaseArgument, KeyArgument):
		warn("the name", access.ReviewName(args[0]))
	}
}

func (r *flagReview) serverValues() {
	trailing := r.number("trailing-entries")
	r.note("trailing-entries", trailing < cluster.MinTrailingEntries, "%d is below the minimum: using %d", trailing, cluster.MinTrailingEntries)
	queue, waiters := r.number("max-queue"), r.number("max-waiters")
	r.note("max-queue", queue > waiters, "%d is above --max-waiters: using %d", queue, waiters)
	peers, _ := r.GetStringSlice("peers")
	r.note("expect", r.number("expect") < uint64(len(peers)), "%d is below the number of --peers: a new cluster waits for all %d", r.number("expect"), len(peers))
	limit := os.Getenv("GOMEMLIMIT")
	r.note("memory-limit", limit != "" && limit != r.text("memory-limit"), "%s is ignored because GOMEMLIMIT is set: using %s", r.text("memory-limit"), limit)
	r.note("insecure-no-auth", r.text("insecure-no-auth") == "true" && r.text("auth-file") != "", "is ignored: clients have to authenticate, as --auth-file says")
}

// dataOwner warns root before it runs another user's node.
func (r *flagReview) dataOwner(dir string) {
	info, err := os.Stat(filepath.Join(dir, "node.json"))
	if err != nil {
		info, err = os.Stat(dir)
	}
	if err == nil {
		owner := datadir.StatOf(info)
		r.note("data-dir", os.Geteuid() == 0 && owner.UID != 0,
			"belongs to user %d, but new files in it will be root's. Before that user starts the node again, run: chown -R %[1]d:%d %s",
			owner.UID, owner.GID, display.Quoted(r.text("data-dir")))
	}
}

// misspeltVariables warns about variables that are almost those of cmd's flags. Other
// unknown ones are normal: Kubernetes sets FENCEPOST_SERVICE_HOST, for example.
func (r *flagReview) misspeltVariables(cmd *cobra.Command) {
	const shortest = len("FENCEPOST_") + 6 // all shorter names are similar
	// Cobra offers its spelling suggestions only for commands.
	names := &cobra.Command{SuggestionsMinimumDistance: 2}
	r.VisitAll(func(f *pflag.Flag) {
		names.AddCommand(&cobra.Command{Use: Variable(f.Name), Run: func(*cobra.Command, []string) {}})
	})
	for _, pair := range os.Environ() {
		name, value, _ := strings.Cut(pair, "=")
		if !strings.HasPrefix(name, "FENCEPOST_") || len(name) < shortest || value == "" || setsAFlag(cmd.Root(), name) {
			continue
		}
		if like := names.SuggestionsFor(name); len(like) > 0 {
			r.warnings = append(r.warnings, fmt.Sprintf("%s is ignored: did you mean %s?", name, like[0]))
		}
	}
}

func setsAFlag(cmd *cobra.Command, name string) (sets bool) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { sets = sets || Variable(f.Name) == name })
	return sets || slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return setsAFlag(sub, name) })
}
