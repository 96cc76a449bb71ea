package plugin

import (
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/plugins/sdk"
)

// findTransport is like FindRunnable. For an unknown name, its error lists the usable and the refused transports.
func (c *Catalog) findTransport(name string) (Candidate, error) {
	f, err := c.FindRunnable(sdk.KindTransport, name)
	if err == nil || fault.Of(err).Code != CodeMissing {
		return f, err
	}

	found, _, _ := c.Discover() // a plugin whose lock file cannot be read is listed as refused
	var usable, refused []string
	for _, f := range found {
		if f.Kind == sdk.KindTransport && f.State == StateTaken {
			usable = append(usable, f.Name)
		}
	}

	for _, f := range found {
		if f.Kind == sdk.KindTransport && !slices.Contains(usable, f.Name) {
			refused = append(refused, f.Name+" ("+f.StateReason+")")
		}
	}

	slices.Sort(usable)
	missing := fault.Of(err)
	text := missing.Msg + "; available transports: " + joinOrNone(usable)
	if len(refused) > 0 {
		text += "; refused transports: " + joinOrNone(refused)
	}

	return Candidate{}, fault.New(missing.ExitStatus, missing.Code, "%s", text).WithHint("%s", missing.Hint)
}

func joinOrNone(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// CheckTransportOptions refuses an option that a transport does not declare, because the transport would ignore it.
func CheckTransportOptions(d sdk.Description, options map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if _, declared := d.Options[key]; declared {
			continue
		}
		if len(d.Options) == 0 {
			return fault.Usagef("the transport %s has no option %q: it takes no options", d.Name, key)
		}

		var lines []string
		for _, known := range slices.Sorted(maps.Keys(d.Options)) {
			lines = append(lines, known+": "+d.Options[known])
		}

		return fault.Usagef("the transport %s has no option %q", d.Name, key).
			WithHint("the plugin describes these options:\n%s", strings.Join(lines, "\n"))
	}

	return nil
}

// CheckTargetSupported refuses a target that needs a way to connect that a transport does not declare. The transport might
// bypass the jump hosts or the ProxyCommand, and reach another machine.
func CheckTargetSupported(d sdk.Description, t sdk.Target) error {
	lacks := func(way string) bool { return !slices.Contains(d.Ways, way) }
	var problem string
	isDirect := len(t.Jumps) == 0 && t.Proxy.Command == ""
	switch {
	case len(t.Jumps) > 0 && lacks(sdk.WayJumps):
		problem = "does not support jump hosts"
	case t.Proxy.Command != "" && lacks(sdk.WayProgram):
		problem = "does not support a ProxyCommand"
	case isDirect && len(d.Ways) > 0 && lacks(sdk.WayDirect):
		return fault.Usagef("cannot reach %s: the transport %s needs a jump host or a ProxyCommand", t.Destination, d.Name)
	default:
		return nil
	}

	return fault.Usagef("cannot reach %s: the transport %s %s", t.Destination, d.Name, problem).
		WithHint("choose another transport, or add -o ProxyJump=none or -o ProxyCommand=none")
}
