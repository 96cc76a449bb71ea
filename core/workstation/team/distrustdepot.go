package team

import (
	"cmp"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// joinedDepotFile has the depot.Location that the team had when this computer first accepted it.
const joinedDepotFile = "joined-depot.json"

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
type depotChoice struct {
	before, after depot.Location
	// knownSince is set if this computer only knows that the team had "after" at that time.
	knownSince time.Time
}

func (t *Editor) reviewDepot() (choice depotChoice, _ error) {
	state, stateErr := t.session.Dirs.TeamState(t.Accepted.View.List.Team)
	own, ownErr := t.session.Dirs.Depot()
	if err := cmp.Or(stateErr, ownErr); err != nil {
		return choice, err
	}
	facts := depotFacts{current: depotOf(&t.Accepted.View)}
	joinedFile := filepath.Join(state, joinedDepotFile)
	_ = durable.ReadJSON(joinedFile, &facts.joined) // a damaged file must not stop a removal
	if own != nil && !t.isOtherPlanes(*own) {
		facts.own = *own
	} else if !localstate.Exists(joinedFile) { // an older fleet has joined the team
		facts.joined, choice.knownSince = t.earliestDepot(state)
	}
	choice.before = facts.current
	choice.after = facts.trusted()
	return choice, nil
}

// isOtherPlanes reports whether the person may have chosen a depot for another plane. All planes share that choice.
func (t *Editor) isOtherPlanes(own depot.Location) bool {
	return own != depotOf(&t.Accepted.View) && len(t.session.Dirs.KnownPlanes()) > 1
}

func depotOf(v *teamdir.View) depot.Location {
	if v.Settings == nil || v.Settings.Depot == nil {
		return depot.Location{}
	}
	return v.Settings.Depot.Place()
}

// earliestDepot returns the depot at the start of this computer's record of arrivals, and that time. It returns no depot if
// the record is unusable.
func (t *Editor) earliestDepot(state string) (none depot.Location, since time.Time) {
	arrivals, err := readArrivals(state, t.Accepted)
	if err != nil {
		return none, since
	}
	if localstate.Exists(filepath.Join(state, arrivalsFile+damagedSuffix)) { // the record may have restarted after the theft
		return none, since
	}
	earliest, err := StateAt(t.session.Dirs, &t.Accepted.View, arrivals.Since)
	if err != nil {
		return none, since
	}
	return depotOf(&earliest.View), arrivals.Since
}

func (c depotChoice) explain(out Printer) {
	switch {
	case c == depotChoice{}:
		return
	case c.after == c.before && !c.knownSince.IsZero():
		out.Notef("The team keeps its depot %s, which it already had at %s. If the key was stolen before that, choose another with fleet depot use.", c.after.URL, printable.Time(c.knownSince))
		return
	case c.after == c.before:
		out.Notef("The team keeps its depot %s, which you chose or used to join.", c.after.URL)
		return
	case c.after.URL == "":
		out.Notef("An attacker may have chosen the team's depot, and this workstation knows of no other, so the team will have no depot.")
	default:
		out.Notef("An attacker may have changed the team's depot, so the team will revert to %s.", c.after.URL)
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
	return s.Plane.Changes().Note(localstate.DepotChange)
}
