package options

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Traits are labels on flags and commands, stored as cobra annotations. Code that handles all flags alike, such as
// the configuration file, the warnings, shell completion and 'fencepost init', reads the traits instead of keeping
// its own lists of names.
//
// Several traits concern paths-from-config. That is a setting of the configuration file, which makes its relative
// paths start at the file's own directory, and not at the working directory.

// A Trait is a property of a flag. Attach it with Declare, on the line after the flag's definition.
type Trait string

// The traits of flags.
const (
	// File marks the path of a file that the command reads. The configuration file's paths-from-config applies to it,
	// and 'fencepost init push' checks the file.
	File Trait = "file"
	// Directory marks the path of a directory. paths-from-config applies to it.
	Directory Trait = "directory"
	// WorkingDirectoryFirst marks a File that is first looked for in the working directory, even with
	// paths-from-config. Only if it is missing there is it looked for beside the configuration file. This keeps
	// existing configurations working.
	WorkingDirectoryFirst Trait = "working-directory-first"
	// PrivateKey marks a File that may contain a private key. A certificate's file has this trait too, since it may
	// also hold the key.
	PrivateKey Trait = "private-key"
	// CA marks a File with CA certificates, which 'fencepost init' copies to a new node's folder.
	CA Trait = "ca"

	// SafetyCheck marks a flag such as --if-version or --dry-run. Without such a flag, the command does more than the
	// user wanted, so it must not be dropped silently. An empty environment variable for it causes a warning, and an
	// explicit null in the configuration file is an error.
	SafetyCheck Trait = "check"
	// HandlesEmpty marks a flag whose empty value the command itself deals with: it refuses the value, or gives it a
	// meaning. For other flags, an empty value causes the warning that it counts as left out.
	HandlesEmpty Trait = "handles-empty"
	// NoVariable marks a flag that no environment variable can set.
	NoVariable Trait = "no-variable"

	// SpacesInItems marks a list whose items may contain spaces. Only commas and line breaks separate them.
	SpacesInItems Trait = "spaces-in-items"
	// SkipsEmptyItems marks a list of alternatives, such as endpoints, from which empty items are dropped.
	SkipsEmptyItems Trait = "skips-empty-items"

	// ClientOnly marks a global flag that only clients of the cluster use.
	ClientOnly Trait = "connection"
	// TLS marks a global flag that both clients and the server use.
	TLS Trait = "tls"

	// AuthToken marks an auth token. White space around it is removed.
	AuthToken Trait = "auth-token"
	// FixedWords marks a flag that takes one of a few words. Letter case is ignored, as it is after DeclareChoices.
	FixedWords Trait = "fixed-words"
	// LeaseName marks the name of a lease. The shell completes it, and a name that looks mistaken causes a warning.
	LeaseName Trait = "lease-name"
	// ListenAddress marks an address to listen on. 'fencepost init' copies the setting to a new node only if that
	// node can listen on the address too.
	ListenAddress Trait = "listen-address"
	// Milliseconds marks a duration that is rounded up to whole milliseconds for the API, with a warning.
	Milliseconds Trait = "milliseconds"
)

// These name the annotations in which a flag's traits and choices are stored.
const (
	traitsKey  = "traits"
	choicesKey = "choices"
)

// Declare gives traits to a flag. It panics if there is no such flag.
func Declare(flags *pflag.FlagSet, name string, traits ...Trait) {
	var words []string
	for _, t := range traits {
		words = append(words, string(t))
	}
	annotate(flags, name, traitsKey, words)
}

// DeclareChoices lists the values that a flag can take, in lower case. The shell offers them as completions, and the
// user may write them in any letter case. The command itself must refuse other values.
func DeclareChoices(flags *pflag.FlagSet, name string, values ...string) {
	annotate(flags, name, choicesKey, values)
}

func annotate(flags *pflag.FlagSet, name, key string, values []string) {
	if err := flags.SetAnnotation(name, key, values); err != nil {
		panic(err)
	}
}

// Has reports whether a flag has a trait.
func Has(f *pflag.Flag, t Trait) bool { return slices.Contains(f.Annotations[traitsKey], string(t)) }

// Choices returns the values that DeclareChoices has listed for f, or nil.
func Choices(f *pflag.Flag) []string { return f.Annotations[choicesKey] }

// AnyHas reports whether a flag of this name has a trait, in cmd or in a command below it.
func AnyHas(cmd *cobra.Command, name string, t Trait) bool {
	if f := cmd.Flag(name); f != nil && Has(f, t) {
		return true
	}
	return slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return AnyHas(sub, name, t) })
}

// A CommandTrait is a property of a command. Its subcommands inherit it.
type CommandTrait string

// The traits of commands. A command counts as a client of the cluster unless it is Local or ObviouslyLocal.
const (
	// Local marks a command that is not a client. Giving it a ClientOnly flag, a TLS flag or --timeout on the command
	// line causes a warning.
	Local CommandTrait = "local"
	// Client marks a command that is a client, although its parent is Local.
	Client CommandTrait = "client"
	// ObviouslyLocal marks a command that plainly needs no cluster, such as 'version'. It is like Local, but causes
	// no warning, because shell aliases pass the client's flags to every command.
	ObviouslyLocal CommandTrait = "obviously-local"
	// UsesTLS marks a Local command that does use the TLS flags.
	UsesTLS CommandTrait = "uses-tls"
	// UsesTimeout marks a Local command that does use --timeout.
	UsesTimeout CommandTrait = "uses-timeout"
	// NoJSON marks a command that ignores --output.
	NoJSON CommandTrait = "no-json"
	// QueuesMessages marks a command that serves requests or is responsible for leases. Its messages go through a
	// queue, so that a stalled reader of stderr can't block it.
	QueuesMessages CommandTrait = "queues-messages"

	// These say what the first argument is, for the shell's completion and for warnings.
	LeaseArgument  CommandTrait = "lease-argument"
	KeyArgument    CommandTrait = "key-argument"
	NodeArgument   CommandTrait = "node-argument"
	PrefixArgument CommandTrait = "prefix-argument" // the argument is a prefix, not a whole name
)

// DeclareCommand gives traits to a command, and returns it.
func DeclareCommand(cmd *cobra.Command, traits ...CommandTrait) *cobra.Command {
	for _, t := range traits {
		Annotate(cmd, string(t), "true")
	}
	return cmd
}

// CommandHas reports whether a command has one of these traits.
func CommandHas(cmd *cobra.Command, traits ...CommandTrait) bool {
	return slices.ContainsFunc(traits, func(t CommandTrait) bool { return Annotation(cmd, string(t)) != "" })
}

// Annotate sets an annotation of a command.
func Annotate(cmd *cobra.Command, key, value string) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[key] = value
}

// Annotation returns an annotation of cmd, or else that of its nearest ancestor that has one, or else "".
func Annotation(cmd *cobra.Command, key string) string {
	for ; cmd != nil; cmd = cmd.Parent() {
		if value := cmd.Annotations[key]; value != "" {
			return value
		}
	}
	return ""
}
