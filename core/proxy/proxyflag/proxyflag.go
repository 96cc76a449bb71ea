// Package proxyflag defines the proxy flags that fleet and agentd share. It only parses them, and leaves
// applying the setting to the caller.
package proxyflag

import (
	"fmt"
	"io"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/proxy"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/textfile"
)

// With appends the proxy flags, which Read parses.
func With(flags command.Flags) command.Flags {
	return append(flags,
		command.String(nil, "proxy", "", "`URL` of the machine's proxy, or 'off' for no proxy, or 'login' to take HTTPS_PROXY from the account's login environment"),
		command.String(nil, "proxy-file", "", "`FILE` with a proxy URL that contains a password, or - for standard input"),
		command.String(nil, "no-proxy", "", "`HOSTS` that the machine reaches directly; overrides NO_PROXY from the account's login environment"))
}

// Force returns the --force flag, which stores a proxy setting without testing it.
func Force() command.Flag {
	return command.Bool(nil, "force", "store the setting even if the plane does not answer")
}

// Read parses the proxy flags. If "required" is true, it is an error to omit them.
func Read(c *command.Call, required bool) (choice proxy.Choice, err error) {
	text, inFile := c.String("proxy"), c.IsSet("proxy-file")
	switch {
	case inFile && c.IsSet("proxy"):
		return choice, fault.Usagef("use either --proxy or --proxy-file")
	case inFile:
		if text, err = readFile(c, c.String("proxy-file")); err != nil {
			return choice, fmt.Errorf("cannot read the proxy's URL: %w", err)
		}
	case strings.Contains(text, "@"):
		return choice, fault.Usagef("--proxy must not contain a user or a password, because other accounts can see command-line arguments").
			WithHint("write the URL into a file, and use --proxy-file FILE")
	case c.IsSet("proxy"):
	case required || c.IsSet("no-proxy"):
		return choice, fault.Usagef("--proxy or --proxy-file is missing")
	default:
		return choice, nil
	}
	choice.Value = secret.Of(strings.TrimSpace(text))
	if c.IsSet("no-proxy") {
		choice.NoProxy = new(c.String("no-proxy"))
	}
	if _, err := proxy.Parse(choice.Value); err != nil { // proxy.Off and proxy.Login are accepted too, because they parse as host names
		return choice, fault.Usagef("%s", err)
	}
	return choice, nil
}

func readFile(c *command.Call, name string) (string, error) {
	if name == "-" {
		b, err := io.ReadAll(io.LimitReader(textfile.NewReader(c.Input()), proxy.MaxText+1))
		return string(b), err
	}
	b, err := textfile.ReadFile(c.File(name), proxy.MaxText)
	return string(b), err
}
