package command

import (
	"slices"
	"time"

	"github.com/urfave/cli/v2"
)

// Flag declares a flag and the variable that receives its value. The variable is set before the command runs.
//
// In the usage text, a word in back quotes names the value, as in "send `SIGNAL`".
type Flag struct {
	name, alias        string
	hiddenAlias        string // see Flag.HiddenAlias
	usage              string
	envVar             string   // the environment variable, if there is one
	defaultText        string   // the default as the help shows it, or ""
	allowed            []string // the words that a Choice accepts
	helpSection        string   // see Flags.InHelpSection
	listedInTopic      bool     // see Flags.ListedInTopic
	kind               flagKind
	hidden             bool
	internal           bool
	shadowedName       string // see ShadowingBool
	required           bool
	keepSpace          bool
	defaultsOnInStrict bool
	readsStdin         bool

	storeValue                                       func(values *cli.Context)
	wasSet, wasSetOutsideConfig, wasSetOnCommandLine *bool
}

// Flags is a list of flags, in the order of the help.
type Flags []Flag

// With returns the list followed by more flags. It does not change the list.
func (list Flags) With(more ...Flag) Flags { return slices.Concat(list, more) }

// InHelpSection returns the flags with a heading of their own in the help: "Flags for SUBJECT".
func (list Flags) InHelpSection(subject string) Flags {
	list = slices.Clone(list)
	for i := range list {
		list[i].helpSection = subject
	}
	return list
}

// ListedInTopic returns flags that many commands share, so that a topic lists them in place of each command's help. Manual pages
// and completion still have them.
func (list Flags) ListedInTopic() Flags {
	list = slices.Clone(list)
	for i := range list {
		list[i].listedInTopic = true
	}
	return list
}

type flagKind int

const (
	boolFlag flagKind = iota
	stringFlag
	stringsFlag
	intFlag
	durationFlag
	countOrPercentFlag
	choiceFlag
)

// Bool declares a flag that takes no value.
func Bool(into *bool, name, usage string) Flag {
	return Flag{kind: boolFlag, name: name, usage: usage, storeValue: func(v *cli.Context) { *into = v.Bool(name) }}
}

// String declares a flag that takes any text.
func String(into *string, name, initial, usage string) Flag {
	return Flag{kind: stringFlag, name: name, usage: usage, defaultText: initial,
		storeValue: func(v *cli.Context) { *into = v.String(name) }}
}

// Strings declares a flag that can be repeated. A value is not split at commas. Spaces around it are removed, unless
// KeepSpace is called.
func Strings(into *[]string, name, usage string) Flag {
	return Flag{kind: stringsFlag, name: name, usage: usage, storeValue: func(v *cli.Context) {
		values, _ := v.Value(name).([]string)
		*into = slices.Clone(values)
	}}
}

// Int declares a flag that takes a whole number.
func Int[N int | int64](into *N, name string, initial N, usage string) Flag {
	return Flag{kind: intFlag, name: name, usage: usage, defaultText: formatNonZero(int64(initial)),
		storeValue: func(v *cli.Context) { *into = N(v.Int64(name)) }}
}

// Duration declares a flag that takes a duration in the format of parseduration.Parse.
func Duration(into *time.Duration, name string, initial time.Duration, usage string) Flag {
	return Flag{kind: durationFlag, name: name, usage: usage, defaultText: (&durationValue{initial}).String(),
		storeValue: func(v *cli.Context) { *into = v.Generic(name).(*durationValue).d }}
}

// NumberOrPercent declares a flag that takes a whole number, or a percentage such as 20%.
func NumberOrPercent(into *CountOrPercent, name string, initial int, usage string) Flag {
	return Flag{kind: countOrPercentFlag, name: name, usage: usage, defaultText: formatNonZero(int64(initial)),
		storeValue: func(v *cli.Context) { *into = *v.Generic(name).(*CountOrPercent) }}
}

// Choice declares a flag that takes one of the allowed words. Any other word is a usage error, whether it comes from
// the command line, the environment or the configuration.
func Choice(into *string, name, initial, usage string, allowed ...string) Flag {
	f := String(into, name, initial, usage)
	f.kind = choiceFlag
	f.allowed = allowed
	return f
}

// Alias gives the flag a second name.
func (f Flag) Alias(name string) Flag {
	f.alias = name
	return f
}

// HiddenAlias gives the flag a further name that the help and completion omit.
func (f Flag) HiddenAlias(name string) Flag {
	f.hiddenAlias = name
	return f
}

// ShadowingBool is like Bool for a command's flag that has the name of a global flag. After the command's name, the name
// means this flag. The global flag can still come before the command's name, or from the environment or the configuration.
func ShadowingBool(into *bool, name, usage string) Flag {
	f := Bool(into, "own-"+name, usage) // each flag's value needs a separate key
	f.shadowedName = name
	return f
}

// Env names the environment variable that sets the flag if the command line does not.
func (f Flag) Env(variable string) Flag {
	f.envVar = variable
	return f
}

// Hidden omits the flag from the help and from completion.
func (f Flag) Hidden() Flag {
	f.hidden = true
	return f
}

// Internal hides a flag that the program adds to its own command line, and keeps it out of hints.
func (f Flag) Internal() Flag {
	f.internal = true
	return f.Hidden()
}

// Required makes it a usage error to omit the flag.
func (f Flag) Required() Flag {
	f.required = true
	return f
}

// KeepSpace makes a Strings flag keep the spaces around its values.
func (f Flag) KeepSpace() Flag {
	f.keepSpace = true
	return f
}

// TrackSet records whether the command line, the environment or the configuration sets the flag.
func (f Flag) TrackSet(into *bool) Flag {
	f.wasSet = into
	return f
}

// TrackSetOutsideConfig records whether the command line or the environment sets the flag. The configuration does not count,
// because it holds defaults for all commands.
func (f Flag) TrackSetOutsideConfig(into *bool) Flag {
	f.wasSetOutsideConfig = into
	return f
}

// TrackSetOnCommandLine records whether the command line sets the flag.
func (f Flag) TrackSetOnCommandLine(into *bool) Flag {
	f.wasSetOnCommandLine = into
	return f
}

// Hidden returns the flags, omitted from the help.
func (list Flags) Hidden() Flags {
	hidden := make(Flags, len(list))
	for i, f := range list {
		hidden[i] = f.Hidden()
	}
	return hidden
}

// JSONFlags returns the flag --json, and also --jsonl if "lines" is true. Call.JSON and Call.JSONLines report their
// values.
func JSONFlags(lines bool) Flags {
	flags := Flags{Bool(new(bool), jsonFlag, "print one JSON document")}
	if lines {
		flags = append(flags, Bool(new(bool), jsonLinesFlag, "print JSON Lines"))
	}
	return flags
}

// JSONErrorsFlag returns the flag --json for a command whose output is data in a form of its own, such as a file.
func JSONErrorsFlag() Flag {
	return Bool(new(bool), jsonFlag, "print notes and errors as JSON; regular output is unchanged")
}

// NoInputFlag returns the flag --no-input, which makes Call.Interactive return false.
func NoInputFlag() Flag {
	return Bool(new(bool), noInputFlag, "never prompt; instead, fail and name the required flag")
}

// The flags that this package reads itself.
const (
	jsonFlag      = "json"
	jsonLinesFlag = "jsonl"
	noHeaderFlag  = "no-header"
	noInputFlag   = "no-input"
)

// names returns the flag's name and its alias, if it has one.
func (f *Flag) names() []string {
	if f.shadowedName != "" {
		return []string{f.shadowedName}
	}
	if f.alias == "" {
		return []string{f.name}
	}
	return []string{f.name, f.alias}
}

// lookup returns the flag with this name or alias, or nil.
func (list Flags) lookup(name string) *Flag {
	if f := list.shadowing(name); f != nil {
		return f
	}
	for i := range list {
		if f := &list[i]; name != "" && (f.name == name || f.alias == name || f.hiddenAlias == name) {
			return f
		}
	}
	return nil
}

// shadowing returns the flag that hides the global flag with this name, or nil.
func (list Flags) shadowing(name string) *Flag {
	for i := range list {
		if name != "" && list[i].shadowedName == name {
			return &list[i]
		}
	}
	return nil
}

// Names returns the names of the flags, without their aliases.
func (list Flags) Names() []string {
	names := make([]string, len(list))
	for i, f := range list {
		names[i] = f.name
	}
	return names
}

// Has reports whether one of the flags has this name or alias.
func (list Flags) Has(name string) bool { return list.has(name) }

func (list Flags) has(name string) bool { return list.lookup(name) != nil }

// visible returns the flags that appear in the help.
func (list Flags) visible() Flags {
	return slices.DeleteFunc(slices.Clone(list), func(f Flag) bool { return f.hidden })
}

// ReadsStdin marks a boolean flag that makes the command read standard input (see Call.RerunCommand).
func (f Flag) ReadsStdin() Flag {
	f.readsStdin = true
	return f
}
