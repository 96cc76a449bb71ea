package order

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/fanout"
)

// A retry runs the scripts that were signed. These hints are for the person who has changed a script instead.

// adviseCorrectedRun prints the typed fleet run again, for the machines that are left.
func adviseCorrectedRun(c *command.Call, selection *fanout.Selection, report *fanout.Report, batch string) {
	isScript := func(f command.TypedFlag) bool { return slices.Contains([]string{"script", "verify", "undo"}, f.Name) }
	left := machinesLeft(c, report)
	if len(left) == 0 || !slices.ContainsFunc(c.Typed(), isScript) {
		return
	}
	id := command.TypedFlag{Name: "id", Value: wire.NextCorrection(batch), Valued: true}
	if line := selection.LineFor(c, left, id); line != "" {
		c.Notef("if you change a script: %s", line)
	}
}

// adviseCorrection is for a command that does not know the paths of the scripts.
func adviseCorrection(c *command.Call, report *fanout.Report, b *wire.Batch) {
	left := machinesLeft(c, report)
	if len(left) == 0 || b == nil || b.About == nil || b.About.Kind != wire.KindRun {
		return
	}
	start := command.Quote("fleet", "run", strings.Join(nameset.Fold(left), ","), "--id", wire.NextCorrection(b.ID))
	c.Notef("if you change a script, add the scripts and the pacing to: %s", start)
}

// machinesLeft returns nil unless a machine has failed, and a person reads the output.
func machinesLeft(c *command.Call, report *fanout.Report) []string {
	left := report.Left()
	if len(left.Failed) == 0 || c.WantsJSON() || c.Context().Err() != nil {
		return nil
	}
	return slices.Concat(left.Failed, left.NotBegun)
}
