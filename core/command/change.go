package command

import (
	"slices"
	"strings"
)

// Change is one difference between the user's command and the command in a hint. See Call.Again.
type Change func(*draft)

// With sets a flag that takes no value.
func With(flag string) Change {
	return func(d *draft) {
		d.remove(flag)
		d.flags = append(d.flags, TypedFlag{Name: flag})
		d.described = append(d.described, "with "+dashed(flag))
	}
}

// WithFirst is like With, but puts the flag before the others.
func WithFirst(flag string) Change {
	return func(d *draft) {
		With(flag)(d)
		last := len(d.flags) - 1
		d.flags = slices.Concat(d.flags[last:], d.flags[:last])
	}
}

// WithValue sets a flag, and replaces the user's values.
func WithValue(flag, value string) Change {
	return func(d *draft) {
		d.remove(flag)
		WithAnother(flag, value)(d)
	}
}

// WithAnother adds a value to a flag that can be repeated.
func WithAnother(flag, value string) Change {
	return func(d *draft) {
		d.flags = append(d.flags, TypedFlag{Name: flag, Value: value, Valued: true})
		words := []string{dashed(flag), value}
		if !canPrint(words, nil) {
			words = words[:1]
		}
		d.described = append(d.described, "with "+Quote(words...))
	}
}

// Without removes flags.
func Without(flags ...string) Change {
	return func(d *draft) {
		if removed := d.remove(flags...); len(removed) > 0 {
			d.described = append(d.described, "without "+strings.Join(removed, " and "))
		}
	}
}

// Unsupported names flags whose effect the suggested command cannot have. If the user typed one, the hint is a
// description, so that the user notices the loss.
func Unsupported(flags ...string) Change {
	return func(d *draft) {
		before := len(d.flags)
		Without(flags...)(d)
		d.incomplete = d.incomplete || len(d.flags) < before
	}
}

// WithArgs replaces the arguments, and the flags that stand in for them. "description" is a phrase such as "only for web-1".
func WithArgs(description string, args []string, replaced ...string) Change {
	return func(d *draft) {
		d.args = args
		d.remove(replaced...)
		d.described = append(d.described, description)
	}
}

// WithRest replaces the command to run on the machine. "description" is a phrase such as "with sh -c after --".
func WithRest(description string, rest ...string) Change {
	return func(d *draft) {
		d.rest = rest
		d.described = append(d.described, description)
	}
}

// As replaces the command's name. The other command must take the same flags, unless further changes remove them.
func As(name string) Change {
	return func(d *draft) {
		d.described = append(d.described, "with "+name+" instead of "+strings.Join(d.path, " "))
		d.path = []string{name}
	}
}

// After puts shell text, such as "sudo" or "rm x &&", before the command. The caller quotes it.
func After(text string) Change {
	return func(d *draft) {
		d.prefix = text + " "
		d.describedLast = append(d.describedLast, "preceded by: "+text)
	}
}

// Compact writes the flags before the arguments and by their short names, as is usual for commands like rm.
func Compact() Change { return func(d *draft) { d.compact = true } }

// Changes combines several changes.
func Changes(all ...Change) Change {
	return func(d *draft) {
		for _, change := range all {
			change(d)
		}
	}
}
