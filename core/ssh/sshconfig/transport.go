package sshconfig

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/printable"
)

// The names of fleet's own transports.
const (
	TransportDirect       = "direct"
	TransportProxyJump    = "proxyjump"
	TransportProxyCommand = "proxycommand"
)

// Limits of a Transport.
const (
	maxTransportNameLen  = 32 // bytes of the name, and of an option's key
	maxTransportValueLen = 4096
	maxTransportOptions  = 32
)

// Transport is a transport plugin that the person has chosen, with its options.
//
// The choice is never dropped silently. It is a field of Config, so it is part of the digest by which connections and
// logins are shared, and a fleet-host that does not know the field computes another digest and refuses the request. A link
// stores it among its flags, and a fleet that does not know these flags refuses to use that link.
type Transport struct {
	Name    string            `json:"Name"`
	Options map[string]string `json:"Options,omitempty"`
}

// OptionPairs returns the options as KEY=VALUE, sorted by key.
func (t Transport) OptionPairs() []string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(t.Options)) {
		pairs = append(pairs, key+"="+t.Options[key])
	}
	return pairs
}

// IsBuiltIn reports whether the name is that of one of fleet's own transports.
func (t Transport) IsBuiltIn() bool {
	return t.Name == TransportDirect || t.Name == TransportProxyJump || t.Name == TransportProxyCommand
}

// Check returns an error if the name or an option is malformed. It does not know which plugins exist.
func (t Transport) Check() error {
	if !isTransportWord(t.Name) {
		return fmt.Errorf("invalid transport name %q: use up to %d lower-case letters, digits and dashes", t.Name, maxTransportNameLen)
	}
	return checkTransportOptions(t.Options)
}

func isTransportWord(word string) bool {
	return word != "" && len(word) <= maxTransportNameLen && word[0] != '-' && strings.Trim(word, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

func checkTransportOptions(options map[string]string) error {
	if len(options) > maxTransportOptions {
		return fmt.Errorf("too many transport options (limit %d)", maxTransportOptions)
	}

	for key, value := range options {
		if !isTransportWord(key) {
			return fmt.Errorf("invalid transport option key %q: use up to %d lower-case letters, digits and dashes", key, maxTransportNameLen)
		}
		if len(value) > maxTransportValueLen || printable.Line(value) != value {
			return fmt.Errorf("the transport option %s contains control characters or is longer than %d bytes", key, maxTransportValueLen)
		}
	}

	return nil
}

// ParseTransportOptions parses values of --transport-option. The last value of a key wins.
func ParseTransportOptions(pairs []string) (map[string]string, error) {
	options := map[string]string{}
	for _, pair := range pairs {
		key, value, found := strings.Cut(pair, "=")
		if !found {
			return nil, fault.Usagef("--transport-option takes KEY=VALUE, not %q", pair)
		}
		options[key] = value
	}

	if err := checkTransportOptions(options); err != nil {
		return nil, fault.Usagef("%s", err)
	}

	return options, nil
}

// TransportRule chooses a transport for some hosts.
type TransportRule struct {
	// Hosts has patterns with * and ?, as after Host in ssh_config(5). A pattern that starts with ! excludes hosts.
	Hosts     []string
	Transport Transport
}

// Check returns an error if the rule is malformed, or can match no host.
func (r TransportRule) Check() error {
	includes := false
	for _, pattern := range r.Hosts {
		host, excludes := strings.CutPrefix(pattern, "!")
		if host == "" || strings.ContainsAny(host, `[]\/,@ `) {
			return fmt.Errorf("invalid host pattern %q: use one name or address, with * and ? as wildcards", pattern)
		}
		includes = includes || !excludes
	}

	if !includes {
		return fmt.Errorf("hosts for the transport %q must include a pattern that does not start with an exclamation mark", r.Transport.Name)
	}

	return r.Transport.Check()
}

// matches compares the patterns with both the alias and the host name.
func (r TransportRule) matches(c *Config) bool {
	matched := false
	for _, pattern := range r.Hosts {
		pattern, excludes := strings.CutPrefix(strings.ToLower(pattern), "!")
		byAlias, _ := path.Match(pattern, strings.ToLower(c.Alias)) // Check allows no malformed pattern
		byName, _ := path.Match(pattern, strings.ToLower(c.HostName))
		if !byAlias && !byName {
			continue
		}
		if excludes {
			return false
		}
		matched = true
	}

	return matched
}

// TransportName returns the name of the transport plugin that connects to the chain's target.
func (c *Chain) TransportName() string {
	switch {
	case c.Target.Transport != nil:
		return c.Target.Transport.Name
	case len(c.Jumps) > 0:
		return TransportProxyJump
	case c.Target.ProxyCommand != "":
		return TransportProxyCommand
	}
	return TransportDirect
}

// transportFromRules returns the transport of the first rule that matches the target. Otherwise it looks for the first
// jump host, because a direct connection to that host would bypass its rule. The name is empty if no rule matches.
func (r Resolver) transportFromRules(c *Chain) (Transport, error) {
	if r.TransportRules == nil {
		return Transport{}, nil
	}

	rules, err := r.TransportRules()
	if err != nil {
		return Transport{}, err
	}

	for _, hop := range []*Config{c.Target, c.FirstHop()} {
		for _, rule := range rules {
			if rule.matches(hop) {
				return rule.Transport, nil
			}
		}
	}

	return Transport{}, nil
}

// assignTransport sets Config.Transport of every hop. The flags override a rule's options one by one. If they name
// another transport, the rule does not apply.
func (r Resolver) assignTransport(c *Chain, f Flags) error {
	typed, err := ParseTransportOptions(f.TransportOptions)
	if err != nil {
		return err
	}

	configured, err := r.transportFromRules(c)
	if err != nil {
		return err
	}

	chosen := Transport{Name: f.Transport, Options: map[string]string{}}
	if f.Transport == "" || f.Transport == configured.Name {
		chosen.Name = configured.Name
		maps.Copy(chosen.Options, configured.Options)
	}

	maps.Copy(chosen.Options, typed)
	keepsTransport := chosen.Name == "" || chosen.Name == c.TransportName()
	if len(chosen.Options) == 0 && keepsTransport {
		return nil
	}
	if chosen.Name == "" {
		return fault.Usagef("--transport-option needs --transport")
	}

	if err := chosen.Check(); err != nil {
		return fault.Usagef("%s", err)
	}

	for _, hop := range c.Hops() {
		hop.Transport = &chosen
	}

	for i := range c.Jumps {
		c.TrustArgsByHop[i] = append(c.TrustArgsByHop[i], Flags{Transport: chosen.Name, TransportOptions: chosen.OptionPairs()}.Args()...)
	}

	return nil
}
