package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release"
)

func (f *Facts) releases() (items []Item) {
	if f.ReleasesErr != nil && f.ClockErr == nil && (f.Team == nil || f.Team.ExchangeErr == nil) { // otherwise the cause has its item
		items = append(items, f.failure("release_unreadable", "cannot read the releases", f.ReleasesErr, "release", "ls"))
	}
	for _, r := range f.Releases {
		if r.Problem != nil {
			items = append(items, f.stoppedRelease(r))
		} else {
			items = append(items, f.offVersion(r)...)
			items = append(items, f.emptyUntilWindow(r)...)
		}
	}
	return items
}

// failure returns the item for an error of the depot, with its whole cause. "again" is a command that asks once more.
func (f *Facts) failure(kind, what string, err error, again ...string) Item {
	cause := fault.Of(err)
	it := item(kind, what+": "+cause.Msg)
	if cause.Exit == fault.Unreachable || cause.Hint == "" {
		it.Steps = append(it.Steps, Step{Effect: Mend, Text: "if a built-in depot is down", Command: "systemctl restart depotd", Who: atDepot})
	}
	for line := range strings.Lines(cause.Hint) {
		it.Steps = append(it.Steps, step(Mend, strings.TrimSpace(line)))
	}
	it.Steps = append(it.Steps, step(Look, "to try again", again...))
	return it
}

func (f *Facts) stoppedRelease(r release.Summary) Item {
	it := item("release_stopped", "no machine catches up with "+r.Name, look("release", "ls", r.Name), step(Look, r.Problem.Message))
	who := f.Caller.member()
	if r.Problem.Code == release.CodeHeld {
		it.Steps = append(it.Steps, step(Mend, "if you trust that version", "release", "keep", r.Name).by(f.Caller.admin()))
		if r.BackTo != "" {
			it.Steps = append(it.Steps, step(Mend, "or return its machines to "+r.BackTo, "release", "back", r.Name).by(who))
		}
		it.Steps = append(it.Steps, step(Mend, "after a theft, publish a new version of "+r.Name+" with new secrets instead").by(who))
		return it
	}
	if r.Held != "" {
		it.Steps = append(it.Steps, step(Look, r.Held))
	}
	// Package release writes each of its hints as a sentence, or as "CONDITION: COMMAND".
	for line := range strings.Lines(r.Problem.Hint) {
		text, args, hasCommand := strings.Cut(strings.TrimSpace(line), ": fleet ")
		s := step(Mend, text).by(who)
		if hasCommand {
			s.Command = "fleet " + args
		}
		if strings.HasSuffix(args, "--accept-gap") {
			s.Effect = Remove
			s.Destroys = "the team's memory of the lost changes, so other machines may get an earlier version"
		}
		if strings.HasPrefix(args, "release rm") {
			s.Effect = Remove
			s.Destroys = "the release, with its health check on all machines"
		}
		if strings.HasPrefix(args, "order cancel") {
			s.Effect = Remove
			s.Destroys = "the waiting orders of that version"
		}
		it.Steps = append(it.Steps, s)
	}
	if r.Problem.Hint == "" {
		it.Steps = append(it.Steps, step(Mend, "publish a new version of "+r.Name).by(who))
	}
	return it
}

// offVersion returns the items for the machines that are not at their good version, and have no order on its way. Nobody can
// dismiss them.
func (f *Facts) offVersion(r release.Summary) (items []Item) {
	byRemedy := map[string][]string{}
	var hindered []release.MachineSummary
	for _, m := range r.Machines {
		switch {
		case m.State == standing.Unhealthy && m.Remedy != release.RemedyEach: // the plane reports a failing check
		case m.Obstacle == nil:
			byRemedy[m.Remedy] = append(byRemedy[m.Remedy], m.Name)
		case m.Obstacle.Code != release.CodeUnjoined: // the plane reports a machine that has never checked
			hindered = append(hindered, m)
		}
	}
	who := f.Caller.member()
	show := look("release", "ls", r.Name)
	publish := step(Mend, "or publish a new version of "+r.Name).by(who)
	// A sync with --each refuses to change lost entries, and any sync fails while a machine is hindered.
	if names := byRemedy[release.RemedyEach]; names != nil {
		again := "fleet release sync " + r.Name + " --again " + strings.Join(names, " --again ")
		items = append(items, about("release_each_lost", "cannot get the next version of "+r.Name, names,
			step(Mend, "the depot may have lost their files of --each; run "+again+" with --each and the directory that has them").by(who)))
	}
	if r.LostEach != nil {
		items = append(items, about("release_each_lost", "cannot get the next version of "+r.Name, r.LostEach,
			step(Mend, "the depot has lost all files of --each; publish a version of "+r.Name+" with --each and the directory that has them").by(who)))
	}
	if len(hindered) > 0 {
		items = append(items, f.hindered(r.Name, hindered))
	}
	if names := byRemedy[release.RemedySync]; names != nil {
		items = append(items, about("release_behind", "behind, with no order", names, step(Mend, "", "release", "sync", r.Name).by(who)))
	}
	if names := byRemedy[release.RemedyFailed]; names != nil {
		items = append(items, about("release_failed", "failed to install "+r.Name, names, show,
			step(Mend, "to try again", "release", "sync", r.Name, "--failed").by(who), publish))
	}
	if lost := r.LostBack; lost != nil {
		steps := []Step{show, step(Look, "the depot has lost that step, so other and new machines still get "+lost.From)}
		for _, back := range lost.Repeats {
			steps = append(steps, step(Mend, "to "+back.Effect(), slices.Concat([]string{"release", "back"}, back.Args)...).by(who))
		}
		steps = append(steps, step(Mend, "a new version of "+r.Name+" also ends this warning").by(who))
		items = append(items, about("release_back_lost", "taken back from "+r.Name+"="+lost.From, lost.Machines, steps...))
	}
	if names := byRemedy[release.RemedyBack]; names != nil {
		back := step(Mend, "to return to the good version", slices.Concat([]string{"release", "back"}, r.BackArgs)...)
		if r.BackArgs == nil {
			back = step(Mend, "publish a new version of "+r.Name+", because there is no way back")
		}
		steps := []Step{show}
		if i := slices.IndexFunc(r.Machines, func(m release.MachineSummary) bool { return m.MayLackPromotion }); i >= 0 {
			steps = append(steps, step(Mend, "if the depot has lost the promotion", "release", "promote", r.Name+"="+r.Machines[i].Version).by(who))
		}
		items = append(items, about("release_ahead", "not at the good version of "+r.Name, names, append(steps, back.by(who))...))
	}
	return items
}

// hindered returns the item for machines to which a sync cannot give their version, with the steps for the first one.
func (f *Facts) hindered(name string, machines []release.MachineSummary) Item {
	var names []string
	for _, m := range machines {
		names = append(names, m.Name)
	}
	it := about("release_behind", "cannot get "+name, names)
	m, who := machines[0], f.Caller.member()
	switch m.Obstacle.Code {
	case batch.CodeWithheld:
		it.Steps = []Step{step(Mend, "if "+m.Name+" is yours and may have its secrets", "label", word(m.Name), naming.UnconfirmedLabel+"-").by(who),
			step(Remove, "if it is not yours", "delete", word(m.Name)).by(who).destroying("its labels and its access")}
	case batch.CodeNoEntry:
		it.Steps = []Step{step(Mend, m.Obstacle.Msg+"; run fleet release sync "+name+" with --each and the directory that has them").by(who)}
	default:
		it.Steps = []Step{step(Look, m.Obstacle.Msg), step(Mend, cmp.Or(m.Obstacle.Hint, "publish a new version of "+name)).by(who)}
	}
	return it
}

// emptyUntilWindow returns an item for the machines that have no version until a window opens, such as a disk that was
// flashed in the morning.
func (f *Facts) emptyUntilWindow(r release.Summary) []Item {
	var empty []release.MachineSummary
	var names []string
	for _, m := range r.Machines {
		if m.Windowed != nil && m.Version == "" && m.Target != "" && m.Presence == wire.Present {
			empty = append(empty, m)
			names = append(names, m.Name)
		}
	}
	if empty == nil {
		return nil
	}
	return []Item{about("release_waits", "without "+r.Name+" until its window opens", names,
		step(Accept, "if the window is early enough, do nothing"), f.stepBeforeWindow(r.Name, empty...))}
}

// stepBeforeWindow returns the step for machines that cannot wait for the window of their orders. Its text fits the first one.
func (f *Facts) stepBeforeWindow(name string, machines ...release.MachineSummary) Step {
	first := machines[0]
	text := fmt.Sprintf("to install %s now, outside its window %s", first.Windowed.Release.Version, first.Windowed.Window)
	if first.Version == first.Target {
		text = "to install " + first.Version + " once more, now"
	}
	args := []string{"release", "sync", name, "--window", "any"}
	for _, m := range machines {
		args = append(args, "--again", word(m.Name))
	}
	return step(Mend, text, args...).by(f.Caller.member())
}
