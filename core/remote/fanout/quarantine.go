package fanout

import (
	"sync"

	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/teamdir"
)

// quarantineTest returns a function that reports whether this command may reach a machine only by its ID, because a stolen key added
// it. The signed entry decides, so the plane cannot change the answer.
func (s *Selection) quarantineTest(c *factory.Call) func(lookup.Machine) bool {
	if s.Spec.ReadOnly || s.Spec.SelectsQuarantined {
		return func(lookup.Machine) bool { return false }
	}

	openPlane := sync.OnceValues(c.Factory.Plane)
	return func(m lookup.Machine) bool {
		p, err := openPlane()
		if err != nil { // without a plane, there is no team
			return false
		}
		entry, _ := p.TeamEntries().Get(m.ID) // the lookup of the machine's keys reports the error
		return teamdir.IsQuarantined(entry.Labels)
	}
}

// withoutQuarantined removes the quarantined machines from the matches of a selector.
func (s *Selection) withoutQuarantined(c *factory.Call, machines []lookup.Machine) (kept []lookup.Machine) {
	isQuarantined := s.quarantineTest(c)
	var skipped []string
	for _, m := range machines {
		if isQuarantined(m) {
			skipped = append(skipped, m.ID)
		} else {
			kept = append(kept, m)
		}
	}

	if len(skipped) > 0 && !s.Quiet {
		c.Notef("skipped unconfirmed machines that a stolen key added: %s", FoldedNamesWithCount(skipped))
	}
	return kept
}
