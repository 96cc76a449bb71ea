package command

import (
	"slices"
	"strings"
)

// Change is one difference between the user's command and the command in a hint. See Call.RerunCommand.
type Change func(*commandDraft)

// With sets a flag that takes no value.
func With(flag string) Change {
	return func(d *commandDraft) {
		d.removeFlags(flag)
		d.flags = append(d.flags, TypedFlag{Name: flag})
		d.descriptions = append(d.descriptions, "with "+dashed(flag))
	}
}

// WithFirst is like With, but puts the flag before the others.
func WithFirst(flag string) Change {
	return func(d *commandDraft) {
		With(flag)(d)
		last := len(d.flags) - 1
		d.flags = slices.Concat(d.flags[last:], d.flags[:last])
	}
}

// WithValue sets a flag, and replaces the user's values.
func WithValue(flag, value string) Change {
	return func(d *commandDraft) {
		d.removeFlags(flag)
		WithAnother(flag, value)(d)
	}
}

// WithAnother adds a value to a flag that can be repeated.
func WithAnother(flag, value string) Change {
	return func(d *commandDraft) {
		d.flags = append(d.flags, TypedFlag{Name: flag, Value: value, HasValue: true})
		words := []string{dashed(flag), value}
		if !canPrint(words, nil) {
			words = words[:1]
		}
		d.descriptions = append(d.descriptions, "with "+Quote(words...))
	}
}

// Without removes flags.
func Without(flags ...string) Change {
	return func(d *commandDraft) {
		if removed := d.removeFlags(flags...); len(removed) > 0 {
			d.descriptions = append(d.descriptions, "without "+strings.Join(removed, " and "))
		}
	}
}

// UnsupportedFlags names flags whose effect the suggested command cannot have. If the user typed one, the hint is a
// description, so that the user notices the loss.
func UnsupportedFlags(flags ...string) Change {
	return func(d *commandDraft) {
		before := len(d.flags)
		Without(flags...)(d)
		d.incomplete = d.incomplete || len(d.flags) < before
	}
}

// WithArgs replaces the arguments, and the flags that stand in for them. "description" is a phrase such as "only for web-1".
func WithArgs(description string, args []string, replaced ...string) Change {
	return func(d *commandDraft) {
		d.args = args
		d.removeFlags(replaced...)
		d.descriptions = append(d.descriptions, description)
	}
}

// WithRest replaces the command to run on the machine. "description" is a phrase such as "with sh -c after --".
func WithRest(description string, rest ...string) Change {
	return func(d *commandDraft) {
		d.rest = rest
		d.descriptions = append(d.descriptions, description)
	}
}

// WithCommandName replaces the command's name. The other command must take the same flags, unless further changes remove them.
func WithCommandName(name string) Change {
	return func(d *commandDraft) {
		d.descriptions = append(d.descriptions, "with "+name+" instead of "+strings.Join(d.path, " "))
		d.path = []string{name}
	}
}

// WithShellPrefix puts shell text, such as "sudo" or "rm x &&", before the command. The caller quotes it.
func WithShellPrefix(text string) Change {
	return func(d *commandDraft) {
		d.prefix = text + " "
		d.trailingDescriptions = append(d.trailingDescriptions, "preceded by: "+text)
	}
}

// Compact writes the flags before the arguments and by their short names, as is usual for commands like rm.
func Compact() Change { return func(d *commandDraft) { d.compact = true } }

// CombineChanges combines several changes.
func CombineChanges(all ...Change) Change {
	return func(d *commandDraft) {
		for _, change := range all {
			change(d)
		}
	}
}
