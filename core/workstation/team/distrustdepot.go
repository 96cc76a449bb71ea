package team

import (
	"cmp"
	"path/filepath"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/teamdir"
)

// depotFacts decide about a depot that a distrusted key has chosen. The zero Location means no depot.
type depotFacts struct {
	current depot.Location // the team's depot now
	joined  depot.Location // the team's depot when this computer joined
	own     depot.Location // the depot that the person has chosen on this computer
}

// trusted returns the team's depot after the removal.
func (f depotFacts) trusted() depot.Location {
	switch {
	case f.joined.URL == "":
		return f.own // this computer knows of no other depot
	case f.current == f.joined:
		return f.current // the person has confirmed it together with the team
	}
	return cmp.Or(f.own, f.joined) // a thief may have made the later choice
}

// depotChoice is the team's depot before and after a removal. The zero value changes and prints nothing.
type depotChoice struct{ before, after depot.Location }

func (t *Editor) reviewDepot() (depotChoice, error) {
	own, err := t.session.Dirs.Depot()
	facts := depotFacts{current: depotOf(&t.Accepted.View), joined: t.depotAtJoin()}
	if own != nil {
		facts.own = *own
	}
	return depotChoice{before: facts.current, after: facts.trusted()}, err
}

func depotOf(v *teamdir.View) depot.Location {
	if v.Settings == nil || v.Settings.Depot == nil {
		return depot.Location{}
	}
	return v.Settings.Depot.Place()
}

// depotAtJoin returns the depot at the start of this computer's record of arrivals. It returns none if the record is
// unusable, because that must not stop a removal.
func (t *Editor) depotAtJoin() (none depot.Location) {
	v := &t.Accepted.View
	state, err := t.session.Dirs.TeamState(v.List.Team)
	if err != nil {
		return none
	}
	arrivals, err := readArrivals(state, t.Accepted)
	if err != nil {
		return none
	}
	if operator.Exists(filepath.Join(state, arrivalsFile+damagedSuffix)) { // the record may have restarted after the theft
		return none
	}
	earliest, err := StateAt(t.session.Dirs, v, arrivals.Since)
	if err != nil {
		return none
	}
	return depotOf(&earliest.View)
}

func (c depotChoice) explain(out Printer) {
	switch {
	case c == depotChoice{}:
		return
	case c.after == c.before:
		out.Notef("The team keeps its depot %s, which you have chosen or joined with.", c.after.URL)
		return
	case c.after.URL == "":
		out.Notef("A thief may have chosen the team's depot, and this computer knows no other, so the team is left without one.")
	default:
		out.Notef("A thief may have changed the team's depot, so the team returns to %s.", c.after.URL)
	}
	if c.before.URL != "" {
		out.Notef("  if you know that the dropped depot is yours, run afterwards: %s", useDepotCommand(c.before))
	}
}

func useDepotCommand(at depot.Location) string {
	words := []string{"fleet", "depot", "use", at.URL}
	if at.Bucket != "" {
		words = []string{"fleet", "depot", "use", "s3://" + at.Bucket + "/" + at.Prefix, "--endpoint", at.URL, "--region", at.Region}
	}
	if at.Pin != "" {
		words = append(words, "--pin", at.Pin)
	}
	return printable.Shell(words...)
}

// apply notes the change as fleet depot use does. The command saves it when it ends.
func (c depotChoice) apply(s Session) error {
	if c.after == c.before {
		return nil
	}
	if c.after.URL != "" {
		if err := s.Dirs.KeepDepot(c.after); err != nil {
			return err
		}
	}
	return s.Plane.Changes().Note(operator.DepotChange)
}
