package options

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A Trait says what kind of flag something is. Declare it on the line after the flag's definition.
type Trait string

// The traits of flags.
const (
	File      Trait = "file"      // a file that the command reads: paths-from-config applies, and a push checks it
	Directory Trait = "directory" // paths-from-config applies
	// WorkingDirectoryFirst marks a File that a release has looked for only in the working directory.
	// So paths-from-config applies only if it is missing there.
	WorkingDirectoryFirst Trait = "working-directory-first"
	PrivateKey            Trait = "private-key" // a File that may contain one, as a certificate's may
	CA                    Trait = "ca"          // a File that init copies to a new node

	Check        Trait = "check"         // a condition or guard: without it, more is let through
	HandlesEmpty Trait = "handles-empty" // the command refuses an empty value, or gives it a meaning
	NoVariable   Trait = "no-variable"   // its variable belongs to another command, and must not change this one

	SpacesInItems   Trait = "spaces-in-items"   // a list that only commas and line breaks split
	SkipsEmptyItems Trait = "skips-empty-items" // a list in which any one item will do

	Connection Trait = "connection" // only clients use it
	TLS        Trait = "tls"        // clients and the server use it

	AuthToken Trait = "auth-token" // white space around it is removed
	// FixedWords marks a flag that takes one of a few words. Letter case is ignored, as it is after DeclareChoices.
	FixedWords    Trait = "fixed-words"
	LeaseName     Trait = "lease-name"     // the shell completes it, and an odd one gets a warning
	ListenAddress Trait = "listen-address" // init copies it to a new node only if that can listen on it
	Milliseconds  Trait = "milliseconds"   // a duration that the API rounds up
)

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

// DeclareChoices names the values that the shell offers for a flag.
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

// Choices returns the values of DeclareChoices.
func Choices(f *pflag.Flag) []string { return f.Annotations[choicesKey] }

// AnyHas reports whether a flag of this name has a trait, in cmd or in a command below it.
func AnyHas(cmd *cobra.Command, name string, t Trait) bool {
	if f := cmd.Flag(name); f != nil && Has(f, t) {
		return true
	}
	return slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return AnyHas(sub, name, t) })
}

// A CommandTrait says what kind of command something is. Its subcommands inherit it.
type CommandTrait string

// The traits of commands. A command without any is a client of the cluster.
const (
	Local  CommandTrait = "local"  // it is no client, so Connection and TLS flags get a warning
	Client CommandTrait = "client" // it is a client, although its parent is Local
	// ObviouslyLocal is Local without the warning: shell aliases pass those flags to every command.
	ObviouslyLocal CommandTrait = "obviously-local"
	UsesTLS        CommandTrait = "uses-tls"     // although it is Local
	UsesTimeout    CommandTrait = "uses-timeout" // although it is Local
	NoJSON         CommandTrait = "no-json"      // it ignores --output
	// QueuesMessages marks a command that serves, or has leases in its care. It never waits for the reader of stderr.
	QueuesMessages CommandTrait = "queues-messages"

	// These say what the first argument is, for the shell's completion and for warnings.
	LeaseArgument  CommandTrait = "lease-argument"
	KeyArgument    CommandTrait = "key-argument"
	NodeArgument   CommandTrait = "node-argument"
	PrefixArgument CommandTrait = "prefix-argument" // only the beginning of such a name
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

// Annotation returns an annotation of a command, or else that of its nearest parent.
func Annotation(cmd *cobra.Command, key string) string {
	for ; cmd != nil; cmd = cmd.Parent() {
		if value := cmd.Annotations[key]; value != "" {
			return value
		}
	}
	return ""
}
