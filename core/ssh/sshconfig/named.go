package sshconfig

import (
	"context"
	"slices"
	"strings"
)

// unconfiguredHost is a host name that no real SSH configuration mentions.
const unconfiguredHost = "0-no-such-host-0"

// HasHostSettings reports whether the SSH configuration has settings specific to this host. ssh cannot list the
// configured hosts, so HasHostSettings compares this host's settings with those of a made-up host.
func (r Resolver) HasHostSettings(ctx context.Context, host string) (bool, error) {
	own, err := r.resolve(ctx, host, Flags{}, false)
	if err != nil {
		return false, err
	}

	other, err := r.resolve(ctx, unconfiguredHost, Flags{}, false)
	if err != nil {
		return true, ctx.Err() // ssh rejects only the made-up host, as with "CanonicalizeFallbackLocal no"
	}

	// Ignore two settings: ControlPath often contains a hash of the host name, and cached results lack
	// LogLevel.
	lines := func(c *Config) []OptionLine { return c.dump.without("controlpath", "loglevel").lines }
	return !slices.EqualFunc(lines(own), lines(other), func(a, b OptionLine) bool {
		return a.Keyword == b.Keyword && strings.EqualFold(a.Value, strings.ReplaceAll(b.Value, unconfiguredHost, host))
	}), nil
}
