// Package proxyflag defines the proxy flags that fleet and agentd share. It only parses them, and leaves
// applying the setting to the caller.
package proxyflag

import (
	"fmt"
	"io"
	"strings"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/textfile"
)

// Options holds the values of the proxy flags.
type Options struct {
	url, urlFile, noProxy          string
	urlSet, urlFileSet, noProxySet bool
}

// Flags returns the proxy flags. ParseChoice interprets them.
func (o *Options) Flags() command.Flags {
	return command.Flags{
		command.String(&o.url, "proxy", "",
			"`URL` of the machine's proxy, or 'off' for no proxy, or 'login' to take HTTPS_PROXY from the account's login environment").TrackSet(&o.urlSet),
		command.String(&o.urlFile, "proxy-file", "", "`FILE` with a proxy URL that contains a password, or - for standard input").TrackSet(&o.urlFileSet),
		command.String(&o.noProxy, "no-proxy", "",
			"`HOSTS` that the machine reaches directly; overrides NO_PROXY from the account's login environment").TrackSet(&o.noProxySet),
	}.InHelpSection("the proxy")
}

// ReadsStdin reports whether ParseChoice takes the URL from standard input.
func (o *Options) ReadsStdin() bool { return o.urlFile == "-" }

// ForceFlag returns the --force flag, which stores a proxy setting without testing it.
func ForceFlag(into *bool) command.Flag {
	return command.Bool(into, "force", "store the setting even if the plane does not respond")
}

// NextAsFallbackFlag returns the --next flag.
func NextAsFallbackFlag(into *bool) command.Flag {
	return command.Bool(into, "next", "store the setting untested, and switch to it when the current one stops working")
}

// ParseChoice parses the proxy flags. If "required" is true, it is an error to omit them.
func (o *Options) ParseChoice(c *command.Call, required bool) (choice proxy.Choice, err error) {
	text := o.url
	switch {
	case o.urlFileSet && o.urlSet:
		return choice, fault.Usagef("use either --proxy or --proxy-file")
	case o.urlFileSet:
		if text, err = readFileOrStdin(c, o.urlFile); err != nil {
			return choice, fmt.Errorf("cannot read the proxy's URL: %w", err)
		}
	case strings.Contains(text, "@"):
		return choice, fault.Usagef("--proxy must not contain a user or a password, because other accounts can see command-line arguments").
			WithHint("write the URL into a file, and use --proxy-file FILE")
	case o.urlSet:
	case required || o.noProxySet:
		return choice, fault.Usagef("--proxy or --proxy-file is missing")
	default:
		return choice, nil
	}

	choice.URLOrKeyword = secret.FromString(strings.TrimSpace(text))
	if o.noProxySet {
		choice.NoProxy = new(o.noProxy)
	}

	if _, err := proxy.ParseURL(choice.URLOrKeyword); err != nil { // proxy.Off and proxy.FromLoginEnv are accepted too, because they parse as host names
		return choice, fault.Usagef("%s", err)
	}

	return choice, nil
}

func readFileOrStdin(c *command.Call, name string) (string, error) {
	if name == "-" {
		b, err := io.ReadAll(io.LimitReader(textfile.NewReader(c.InterruptibleStdin()), proxy.MaxSettingBytes+1))
		return string(b), err
	}
	b, err := textfile.ReadDecoded(c.ResolvePath(name), proxy.MaxSettingBytes)
	return string(b), err
}
