package rotation

import (
	"context"
	"fmt"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

// IsAbsentMachine reports whether a straggler is a machine that is not present.
func IsAbsentMachine(s wire.RotationStraggler) bool {
	return s.Machine != "" && s.Presence != wire.Present
}

// blockingStragglers returns the stragglers that block the rotation: all except those skipped with --leave.
func blockingStragglers(all []wire.RotationStraggler) (blocking []wire.RotationStraggler) {
	for _, s := range all {
		if !s.LeftBehind {
			blocking = append(blocking, s)
		}
	}
	return blocking
}

const maxNames = 10

// StragglerNames lists up to maxNames stragglers on one line.
func StragglerNames(all []wire.RotationStraggler) string {
	var words []string
	for _, s := range all[:min(len(all), maxNames)] {
		words = append(words, StragglerName(s))
	}
	if more := len(all) - len(words); more > 0 {
		words = append(words, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(words, ", ")
}

func StragglerName(s wire.RotationStraggler) string {
	if s.Endpoint != "" {
		return "unknown callers of " + phrase.Sanitize(s.Endpoint)
	}
	return phrase.MachineNameOrID(s.Name, s.Machine)
}

// isEndpointPath reports whether an entry of Request.Skip is the path of an endpoint of the plane. A path stands for all callers
// of that endpoint that the plane cannot identify.
func isEndpointPath(name string) bool { return strings.HasPrefix(name, "/") }

// isSelector reports whether an entry of Request.Skip selects machines by their labels. No name contains this character.
func isSelector(name string) bool { return strings.Contains(name, "=") }

// resolveSkippedIDs replaces names and selectors by the IDs of their machines. Endpoints stay as they are.
func resolveSkippedIDs(ctx context.Context, client *planeclient.Client, names []string) (resolved []string, err error) {
	for _, name := range names {
		if isEndpointPath(name) {
			resolved = append(resolved, name)
			continue
		}

		if isSelector(name) {
			ids, err := skippedIDsBySelector(ctx, client, name)
			if err != nil {
				return nil, err
			}
			resolved = append(resolved, ids...)
			continue
		}

		m, err := lookup.FindAtPlane(ctx, client, name, true)
		if err != nil {
			return nil, err
		}
		resolved = append(resolved, m.ID)
	}

	return resolved, nil
}

// MaxSkipped is how many machines the plane leaves out of one rotation.
const MaxSkipped = 1000

// skippedIDsBySelector returns the IDs of the machines that a selector matches. If there are more than MaxSkipped, it returns
// only the absent ones.
func skippedIDsBySelector(ctx context.Context, client *planeclient.Client, selector string) (ids []string, err error) {
	machines, err := client.MachineNamesAndIDs(ctx, wire.MachineFilter{LabelSelector: selector})
	if err == nil && len(machines) > MaxSkipped {
		machines, err = client.MachineNamesAndIDs(ctx, wire.MachineFilter{LabelSelector: selector, Presence: wire.Absent})
	}
	for _, m := range machines {
		ids = append(ids, m.ID)
	}
	return ids, err
}

// CheckSkipped checks the syntax of an entry of Request.Skip.
func CheckSkipped(name string) error {
	switch {
	case isEndpointPath(name):
		return nil
	case !isSelector(name):
		return lookup.CheckNameOrID(name)
	}

	if _, err := wire.ParseSelector(name); err != nil {
		return fault.Usagef("--leave: %s", err)
	}
	return nil
}

// DescribeWait says what a running rotation is waiting for.
func DescribeWait(r wire.MaterialRotation) string {
	if r.Problem != "" {
		return r.Problem
	}
	if blocking := blockingStragglers(r.Stragglers); len(blocking) > 0 {
		return "waiting for stragglers: " + StragglerNames(blocking)
	}
	return "waiting for " + r.WaitingFor
}
