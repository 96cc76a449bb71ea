package rotate

import (
	"fmt"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/rotation"
)

func showRotation(c *command.Call, r wire.MaterialRotation) error {
	if c.WantsJSON() {
		return c.PrintJSON(r)
	}

	w := c.Stdout
	w.Println(describeRotationStep(r))
	for _, name := range r.OldRootTokens {
		w.Printf("token %s: its job still trusts the old root, and needs the new FLEET_CA_PIN\n", name)
	}

	if r.State == wire.RotationIdle {
		return nil
	}
	if r.State != wire.RotationRunning {
		w.Printf("from version %d to %d, started by %s at %s\n", r.FromVersion, r.ToVersion, r.StartedBy, r.StartedAt.DisplayLocal())
	}

	if r.RetiringVersion != 0 && r.State == wire.RotationRunning {
		last := "never"
		if r.OldVersionUses.LastUsedAt != nil {
			last = r.OldVersionUses.LastUsedAt.DisplayLocal()
		}
		w.Printf("uses of version %d: %d, last use: %s\n", r.RetiringVersion, r.OldVersionUses.Count, last)
	}

	if r.WaitingFor != "" {
		w.Printf("waiting for %s\n", r.WaitingFor)
	}
	if r.RefusalProvedAt != nil {
		w.Printf("a self-test at %s confirmed that the plane refuses version %d\n", r.RefusalProvedAt.DisplayLocal(), refusedVersion(r))
	}

	showStragglers(w, "straggler", r.Stragglers)
	showStragglers(w, "missed", r.MissedDrill)
	return nil
}

// refusedVersion returns the version that the rotation has retired. Someone may have replaced its successor by hand since.
func refusedVersion(r wire.MaterialRotation) int64 {
	if r.RollingBack {
		return r.ToVersion
	}
	return r.FromVersion
}

// describeRotationStep describes a rotation on one line.
func describeRotationStep(r wire.MaterialRotation) string {
	if r.State != wire.RotationRunning {
		return fmt.Sprintf("%s: %s, version %d", phrase.RotateSubcommand(r.Kind), r.State, r.Version)
	}

	from, to := r.FromVersion, r.ToVersion
	if r.RollingBack {
		from, to = to, from
	}

	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s, version %d to %d", phrase.RotateSubcommand(r.Kind), r.Step, from, to)
	switch {
	case r.Drill && r.RollingBack:
		b.WriteString(" (drill, returning to the previous version)")
	case r.Drill:
		b.WriteString(" (drill)")
	case r.RollingBack:
		b.WriteString(" (returning to the previous version)")
	}

	fmt.Fprintf(&b, ", %d of %d machines have switched", r.MachineCounts.Moved, r.MachineCounts.All)
	if r.Problem != "" {
		b.WriteString(": " + r.Problem)
	}

	return b.String()
}

func showStragglers(w *command.Text, heading string, all []wire.RotationStraggler) {
	for _, s := range all {
		w.Printf("%s: %s", heading, rotation.StragglerName(s))
		if s.Machine != "" {
			w.Printf("  %s  %s  version %d", s.Machine, s.Presence, s.Version)
		}
		if s.LastCheckIn != nil {
			w.Printf(", last check %s", s.LastCheckIn.DisplayLocal())
		}
		if s.OldVersionUses > 0 {
			w.Printf(", %s of the version that is being replaced", phrase.CountWithNoun(int(s.OldVersionUses), "use", "uses"))
		}

		if s.LeftBehind {
			w.Printf("  (named with --leave)")
		}
		w.Println()
	}
}
