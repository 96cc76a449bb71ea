package sshconfig

import (
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// ExpandedLines returns the output lines of `ssh -G` in their original order, with tokens, variables and ~ expanded.
// A value that cannot be expanded stays unchanged.
func (c *Config) ExpandedLines() []OptionLine {
	out := make([]OptionLine, 0, len(c.dump.lines))
	for _, l := range c.dump.lines {
		out = append(out, OptionLine{l.Keyword, strings.Join(c.expandedValues(l), " ")})
	}
	return out
}

// expandedValues returns the values in one line of `ssh -G`. Most lines have one value, but a list of files
// has several.
func (c *Config) expandedValues(l OptionLine) []string {
	values := []string{l.Value}
	if fileListKeywords[l.Keyword] {
		values = splitFileList(l.Value)
	}
	if c.expander == nil {
		return values
	}

	for i, v := range values {
		if x, err := c.expander.expandOption(l.Keyword, v, c.sshExpandsPaths); err == nil {
			values[i] = x
		}
	}

	return values
}

// fileListKeywords is the set of keywords that list several files on one line.
var fileListKeywords = map[string]bool{"userknownhostsfile": true, "globalknownhostsfile": true, "revokedhostkeys": true}

// repeatableKeywords is the set of keywords that can appear on several lines.
var repeatableKeywords = map[string]bool{"identityfile": true, "certificatefile": true, "sendenv": true, "setenv": true,
	"localforward": true, "remoteforward": true, "dynamicforward": true}

// AsJSONObject returns the configuration as a JSON object with the keywords of `ssh -G`. Each value is
// a string, or a list of strings if the keyword can have several values.
func (c *Config) AsJSONObject() map[string]any {
	doc := map[string]any{"schema": wire.SchemaSSHConfig}
	for _, l := range c.dump.lines {
		values := c.expandedValues(l)
		have, there := doc[l.Keyword]
		switch {
		case repeatableKeywords[l.Keyword] || fileListKeywords[l.Keyword]:
			list, _ := have.([]string)
			doc[l.Keyword] = append(list, values...)
		case there: // an unknown keyword that repeats: join its values, so that the result is still a string
			doc[l.Keyword] = have.(string) + "\n" + values[0]
		default:
			doc[l.Keyword] = values[0]
		}
	}

	return doc
}

// supportedKeywords lists the keywords that are never reported as ignored (see IgnoredOptions). Each one is implemented by
// fleet, already applied by ssh -G, or irrelevant.
var supportedKeywords = map[string]bool{
	"host": true, "hostname": true, "user": true, "port": true,
	"identityfile": true, "certificatefile": true, "identitiesonly": true, "identityagent": true,
	"preferredauthentications": true, "pubkeyauthentication": true, "requiredrsasize": true,
	"pubkeyacceptedalgorithms": true, "pubkeyacceptedkeytypes": true,
	"hostkeyalias": true, "hostkeyalgorithms": true, "casignaturealgorithms": true,
	"userknownhostsfile": true, "globalknownhostsfile": true, "revokedhostkeys": true,
	"kexalgorithms": true, "ciphers": true, "macs": true, "rekeylimit": true,
	"proxyjump": true, "proxycommand": true, "proxyusefdpass": true, "addressfamily": true, "bindaddress": true, "connecttimeout": true,
	"serveraliveinterval": true, "serveralivecountmax": true, "sendenv": true, "setenv": true, "forwardagent": true,
	"canonicaldomains": true, "canonicalizefallbacklocal": true, "canonicalizehostname": true, "canonicalizemaxdots": true,
	"canonicalizepermittedcnames": true, "ignoreunknown": true, "tag": true,
	// These have no effect, because fleet never prompts for a password or displays a key as ASCII art.
	"batchmode": true, "numberofpasswordprompts": true, "visualhostkey": true, "loglevel": true,
	// fleet never writes known_hosts files.
	"hashknownhosts": true, "updatehostkeys": true,
}

// IgnoredOptions returns the options that the person configured but fleet ignores, in ssh's order.
func (c *Config) IgnoredOptions() []OptionLine {
	var out []OptionLine
	for _, l := range c.dump.lines {
		if _, seconds, _ := strings.Cut(l.Value, " "); l.Keyword == "rekeylimit" && seconds != "" && seconds != "0" {
			l.Value = "default " + seconds // fleet honours RekeyLimit's data limit, but not its time limit
			out = append(out, l)
		}
		isDefault := slices.Contains(c.defaultsDump.values(l.Keyword), l.Value)
		isTurnedOff := isNone(l.Value) && !c.defaultsDump.has(l.Keyword)
		if supportedKeywords[l.Keyword] || isDefault || isTurnedOff {
			continue
		}
		out = append(out, l)
	}

	return out
}

// VerboseLines returns lines for -v. They say where the configuration came from, and which of
// its options fleet ignores.
func (c *Config) VerboseLines() []string {
	var out []string
	for _, w := range c.Warnings() {
		out = append(out, "ssh: "+w)
	}

	out = append(out, fmt.Sprintf("%s is %s (%s)", c.Alias, c, c.DescribeOrigin()))
	if t := c.Transport; t != nil {
		out = append(out, fmt.Sprintf("%s uses the transport %s", c.Alias, strings.Join(append([]string{t.Name}, t.OptionPairs()...), " ")))
	}

	if lines := c.IgnoredOptions(); len(lines) > 0 {
		words := make([]string, len(lines))
		for i, l := range lines {
			words[i] = strings.TrimSpace(l.Keyword + " " + l.Value)
		}
		out = append(out, "fleet ignores these ssh options for this host: "+strings.Join(words, "; "))
	}

	return out
}
