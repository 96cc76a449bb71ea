package command

import (
	"fmt"
	"regexp"
	"strings"
)

// rewriteUsageError rewrites a usage error from urfave/cli so that it shows flags with their usual dashes, as in --name.
func rewriteUsageError(err error, flags Flags) string {
	// The expressions are compiled here and not at program start, because only usage
	// errors need them.
	badValue := regexp.MustCompile(`^invalid (?:boolean )?value (".*") for (?:flag )?-([^ :]+): (.*)$`)
	badVariable := regexp.MustCompile(`^could not parse (".*") (?:as \w+ value )?from environment variable "(\w+)" (?:as value )?for flag ([^ :]+): (.*)$`)
	text := err.Error()

	wrong := func(shown, value, name, why string) string {
		if why != "parse error" && why != "value out of range" && !strings.HasPrefix(why, "strconv.") {
			return invalidValueMessage(shown, why)
		}
		return fmt.Sprintf("%s takes %s, not %s", shown, describeValidValues(flags.lookup(name)), value)
	}

	if m := badValue.FindStringSubmatch(text); m != nil {
		return wrong(dashed(m[2]), m[1], m[2], m[3])
	}
	if m := badVariable.FindStringSubmatch(text); m != nil {
		return wrong(m[2], m[1], m[3], m[4])
	}

	return text
}

// dashed prefixes a flag name with "-" or "--".
func dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

// invalidValueMessage formats the error message for an invalid value. "shown" names the flag, environment variable or
// configuration key that supplied the value.
func invalidValueMessage(shown, why string) string {
	if strings.HasPrefix(why, choiceErrorPrefix) {
		return shown + " " + why
	}
	return shown + ": " + why
}

// describeValidValues describes the values that a flag accepts.
func describeValidValues(f *Flag) string {
	switch f.kind {
	case boolFlag:
		return "true or false"
	case intFlag:
		return "a whole number"
	}
	return "another value"
}

// joinWithIsOrAre returns a list of names with the right verb, such as "A is" or "A and B are".
func joinWithIsOrAre(names []string) string {
	last := len(names) - 1
	if last == 0 {
		return names[0] + " is"
	}
	return strings.Join(names[:last], ", ") + " and " + names[last] + " are"
}

// argCountErrorMessage returns the message for too few or too many arguments.
func argCountErrorMessage(args []string, c *Command) string {
	n := len(args)
	switch names := requiredArgNames(c.ArgsUsage); {
	case n < c.MinArgs && len(names) >= c.MinArgs:
		return joinWithIsOrAre(names[n:c.MinArgs]) + " missing"
	case n < c.MinArgs:
		return fmt.Sprintf("too few arguments: %d given, %d required", n, c.MinArgs)
	default:
		password := regexp.MustCompile(`(://[^:/@]*:).*@`) // matches the password in a URL
		return fmt.Sprintf("unexpected argument %q", password.ReplaceAllString(args[c.MaxArgs], "${1}xxxxx@"))
	}
}

// requiredArgNames returns the names of the required arguments in a usage line.
func requiredArgNames(usage string) (names []string) {
	for word := range strings.FieldsSeq(usage) {
		word = strings.TrimSuffix(word, "…")
		if _, required, found := strings.CutLast(word, "]"); found {
			word = required // skip the part in brackets, because it is optional
		}
		if word == "|" || word == "--" || strings.HasPrefix(word, "-") {
			break
		}
		if word != "" {
			names = append(names, word)
		}
	}

	return names
}
