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

// joinedDepotFile stores the depot.Location that the team used when this workstation joined it.
const joinedDepotFile = "joined-depot.json"

// depotFacts holds what is needed to choose the team's depot after a stolen key is removed, since the attacker may have
// pointed the team at their own depot. A zero Location means no depot.
type depotFacts struct {
	current    depot.Location // the team's depot now
	atJoin     depot.Location // the team's depot when this workstation joined
	userChoice depot.Location // the depot that the user has chosen on this workstation
}

// trustedDepot returns the depot that the team should use once the stolen key is removed.
func (f depotFacts) trustedDepot() depot.Location {
	switch {
	case f.atJoin.URL == "":
		return f.userChoice // this workstation knows of no other depot
	case f.current == f.atJoin:
		return f.current // unchanged since the user verified the team
	}
	return cmp.Or(f.userChoice, f.atJoin) // the depot changed since then, possibly by the attacker
}

// depotChoice is the team's depot before and after a removal. The zero value changes and prints nothing.
type depotChoice struct {
	before, after depot.Location
	// oldestStateAt is set if this workstation has no record of the depot that it joined with. "after" then comes from the
	// oldest state that it remembers, which dates from this time.
	oldestStateAt time.Time
}

func (e *Editor) chooseTrustedDepot() (choice depotChoice, _ error) {
	state, stateErr := e.deps.Dirs.TeamStateDir(e.Accepted.View.MemberList.TeamID)
	own, ownErr := e.deps.Dirs.SavedDepotLocation()
	if stateErr != nil {
		return choice, stateErr
	}
	if ownErr != nil {
		return choice, ownErr
	}

	facts := depotFacts{current: depotOf(&e.Accepted.View)}
	joinedFile := filepath.Join(state, joinedDepotFile)
	_ = durable.ReadJSON(joinedFile, &facts.atJoin) // a damaged file must not stop a removal
	if own != nil && !e.mayBelongToOtherPlane(*own) {
		facts.userChoice = *own
	} else if !localstate.Exists(joinedFile) { // this workstation joined with an older fleet, which did not write the file
		facts.atJoin, choice.oldestStateAt = e.oldestRememberedDepot(state)
	}

	choice.before = facts.current
	choice.after = facts.trustedDepot()
	return choice, nil
}

// mayBelongToOtherPlane reports whether the depot that the user chose may be meant for a different plane. A workstation stores
// only one depot choice, however many planes it uses.
func (e *Editor) mayBelongToOtherPlane(own depot.Location) bool {
	return own != depotOf(&e.Accepted.View) && len(e.deps.Dirs.KnownPlanes()) > 1
}

func depotOf(v *teamdir.View) depot.Location {
	if v.Settings == nil || v.Settings.Depot == nil {
		return depot.Location{}
	}
	return v.Settings.Depot.Location()
}

// oldestRememberedDepot returns the team's depot in the oldest state that this workstation remembers (see teamdir.AcceptanceLog),
// and the time of that state. It returns zero values if that history is unusable.
func (e *Editor) oldestRememberedDepot(state string) (none depot.Location, since time.Time) {
	arrivals, err := loadOrStartAcceptanceLog(state, e.Accepted)
	if err != nil {
		return none, since
	}

	// The record was once damaged and started anew, so even its oldest state may already contain an attacker's changes.
	if localstate.Exists(filepath.Join(state, arrivalsFile+damagedSuffix)) {
		return none, since
	}

	earliest, err := AcceptedStateAt(e.deps.Dirs, &e.Accepted.View, arrivals.RecordedSince)
	if err != nil {
		return none, since
	}

	return depotOf(&earliest.View), arrivals.RecordedSince
}

func (c depotChoice) printExplanation(out Printer) {
	switch {
	case c == depotChoice{}:
		return
	case c.after == c.before && !c.oldestStateAt.IsZero():
		out.Notef("The team keeps its depot %s, which it already had at %s. If the key was stolen before that, choose another with fleet depot use.",
			c.after.URL, printable.LocalTime(c.oldestStateAt))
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
	return printable.ShellCommand(words...)
}

// queueDepotSwitch switches to the chosen depot, as fleet depot use would. The change is only queued here, and is signed for the
// team when the command finishes.
func (c depotChoice) queueDepotSwitch(deps Deps) error {
	if c.after == c.before {
		return nil
	}
	if c.after.URL != "" {
		if err := deps.Dirs.SaveDepot(c.after); err != nil {
			return err
		}
	}
	return deps.Plane.TeamChangeQueue().Queue(localstate.DepotChange)
}
