package command

import (
	"slices"
	"strings"
)

// RerunChange is one difference between the user's command and the command in a hint. See Call.RerunCommand.
type RerunChange func(*commandDraft)

// WithFlag sets a flag that takes no value.
func WithFlag(flag string) RerunChange {
	return func(d *commandDraft) {
		d.removeFlags(flag)
		d.flags = append(d.flags, TypedFlag{Name: flag})
		d.changeDescriptions = append(d.changeDescriptions, "with "+dashed(flag))
	}
}

// WithFlagFirst is like WithFlag, but puts the flag before the others.
func WithFlagFirst(flag string) RerunChange {
	return func(d *commandDraft) {
		WithFlag(flag)(d)
		last := len(d.flags) - 1
		d.flags = slices.Concat(d.flags[last:], d.flags[:last])
	}
}

// WithFlagValue sets a flag, and replaces the user's values.
func WithFlagValue(flag, value string) RerunChange {
	return func(d *commandDraft) {
		d.removeFlags(flag)
		WithExtraFlagValue(flag, value)(d)
	}
}

// WithExtraFlagValue adds a value to a flag that can be repeated.
func WithExtraFlagValue(flag, value string) RerunChange {
	return func(d *commandDraft) {
		d.flags = append(d.flags, TypedFlag{Name: flag, Value: value, HasValue: true})
		words := []string{dashed(flag), value}
		if !isSafeToPrint(words, nil) {
			words = words[:1]
		}
		d.changeDescriptions = append(d.changeDescriptions, "with "+Quote(words...))
	}
}

// WithoutFlags removes flags.
func WithoutFlags(flags ...string) RerunChange {
	return func(d *commandDraft) {
		if removed := d.removeFlags(flags...); len(removed) > 0 {
			d.changeDescriptions = append(d.changeDescriptions, "without "+strings.Join(removed, " and "))
		}
	}
}

// WithoutUnsupportedFlags names flags whose effect the suggested command cannot have. If the user typed one, the hint is a
// description, so that the user notices the loss.
func WithoutUnsupportedFlags(flags ...string) RerunChange {
	return func(d *commandDraft) {
		before := len(d.flags)
		WithoutFlags(flags...)(d)
		d.mustDescribeInWords = d.mustDescribeInWords || len(d.flags) < before
	}
}

// WithArgs replaces the arguments, and the flags that stand in for them. "description" is a phrase such as "only for web-1".
func WithArgs(description string, args []string, replaced ...string) RerunChange {
	return func(d *commandDraft) {
		d.args = args
		d.removeFlags(replaced...)
		d.changeDescriptions = append(d.changeDescriptions, description)
	}
}

// WithRemoteCommand replaces the command to run on the machine. "description" is a phrase such as "with sh -c after --".
func WithRemoteCommand(description string, rest ...string) RerunChange {
	return func(d *commandDraft) {
		d.remoteCommand = rest
		d.changeDescriptions = append(d.changeDescriptions, description)
	}
}

// WithCommandName replaces the command's name. The other command must take the same flags, unless further changes remove them.
func WithCommandName(name string) RerunChange {
	return func(d *commandDraft) {
		d.changeDescriptions = append(d.changeDescriptions, "with "+name+" instead of "+strings.Join(d.commandPath, " "))
		d.commandPath = []string{name}
	}
}

// WithShellPrefix puts shell text, such as "sudo" or "rm x &&", before the command. The caller quotes it.
func WithShellPrefix(text string) RerunChange {
	return func(d *commandDraft) {
		d.shellPrefix = text + " "
		d.trailingDescriptions = append(d.trailingDescriptions, "preceded by: "+text)
	}
}

// WithShortFlagsFirst writes the flags before the arguments and by their short names, as is usual for commands like rm.
func WithShortFlagsFirst() RerunChange { return func(d *commandDraft) { d.shortFlagsFirst = true } }

// CombineChanges combines several changes.
func CombineChanges(all ...RerunChange) RerunChange {
	return func(d *commandDraft) {
		for _, change := range all {
			change(d)
		}
	}
}
