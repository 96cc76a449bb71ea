package sshconfig

import (
	"context"
	"slices"
	"strings"
)

// unnamedHost is a name for which no configuration has a section.
const unnamedHost = "0-no-such-host-0"

// Names reports whether the configuration has settings for this host that it does not have for all hosts.
// ssh cannot list its hosts, so Names compares the answer for the host with the answer for an unknown one.
func (r Resolver) Names(ctx context.Context, host string) (bool, error) {
	own, err := r.resolve(ctx, host, Flags{}, false)
	if err != nil {
		return false, err
	}
	other, err := r.resolve(ctx, unnamedHost, Flags{}, false)
	if err != nil {
		return true, ctx.Err() // ssh accepts this host but not every host, as with CanonicalizeFallbackLocal no
	}
	// ControlPath often has a hash of the host's name, and a cached answer has no LogLevel.
	lines := func(c *Config) []Line { return c.dump.without("controlpath", "loglevel").lines }
	return !slices.EqualFunc(lines(own), lines(other), func(a, b Line) bool {
		return a.Keyword == b.Keyword && strings.EqualFold(a.Value, strings.ReplaceAll(b.Value, unnamedHost, host))
	}), nil
}
