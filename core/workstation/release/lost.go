package release

import (
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// lostVersion is a number of a release that is later than any in the depot. It is empty if nobody knows one.
type lostVersion struct {
	number  int64
	knownBy string
	batch   string // a batch with open orders for that number, or ""
}

// isAhead reports whether no machine would accept the number.
func isAhead(number int64, now time.Time) bool {
	return number > now.Add(wire.MaxOrderAhead).UnixMilli()
}

// sighting says that somebody knows a version.
type sighting struct {
	by   string
	mark wire.ReleaseMark
}

// sightings returns the valid versions that this computer, the machines and the plane know, in this sequence.
func sightings(remembered map[string]int64, machines []*machine, report wire.ReleaseReport, now time.Time) (all []sighting) {
	for name, number := range remembered {
		all = append(all, sighting{"this computer", wire.ReleaseMark{Name: name, Number: number}})
	}
	for _, m := range machines {
		for _, has := range m.report.Has {
			all = append(all, sighting{m.label(), has.ReleaseMark})
		}
	}
	for _, mark := range report.Latest {
		all = append(all, sighting{"the plane", mark})
	}
	return slices.DeleteFunc(all, func(s sighting) bool { return wire.CheckReleaseName(s.mark.Name) != nil || isAhead(s.mark.Number, now) })
}

// findLost returns the latest version that somebody knows and the depot lacks.
func (r *Release) findLost(seen []sighting, report wire.ReleaseReport) (lost lostVersion) {
	for _, s := range seen {
		if s.mark.Name == r.Name && (r.latest() == nil || s.mark.Number > r.latest().Number) && s.mark.Number > lost.number {
			lost = lostVersion{number: s.mark.Number, knownBy: s.by}
		}
	}
	for _, m := range report.Machines {
		if o := standing.OrderFor(m.Orders, wire.ReleaseMark{Name: r.Name, Number: lost.number}); standing.IsOpen(o) {
			lost.batch = o.Submitter + ":" + o.Batch
		}
	}
	return lost
}

func (r *Release) isComplete() bool { return r.lost.number == 0 }

// checkComplete returns an error if the depot has lost or hides a version.
func (r *Release) checkComplete() error {
	if r.isComplete() {
		return nil
	}
	hint := fmt.Sprintf("restore the depot; if the version is lost, run fleet release rm %s, and publish it again", r.Name)
	if r.lost.batch != "" {
		hint += "\nif nobody has published that version: " + printable.Shell("fleet", "order", "cancel", r.lost.batch)
	}
	return fault.New(fault.Refused, "release_missing", "the depot lacks the version of %s that was signed at %s, which %s knows",
		r.Name, time.UnixMilli(r.lost.number).Format(time.DateTime), r.lost.knownBy).WithHint("%s", hint)
}
