package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/release/history"
)

// join adds a new device under a free name.
func (tm *team) join(c command) error {
	tm.devices++
	tm.machine(c.words[0]).ID = fmt.Sprint("m_", tm.devices)
	return nil
}

// swap is fleet admit --replace without its sync. The old machine gets the name "old-" and its ID.
func (tm *team) swap(c command) error {
	old := tm.machine(c.words[0])
	labels := maps.Clone(old.Labels)
	releasestate.InheritFrozenVersions(labels, old.Report.HasReleases)
	old.Labels = map[string]string{naming.ReplacedByLabel: old.Name}
	old.Name = "old-" + old.ID
	old.Report.Orders, old.Report.RepeatInstallOrders = nil, nil // broken hardware claims nothing
	tm.join(c)
	tm.machine(c.words[0]).Labels = labels
	return nil
}

func (tm *team) delete(c command) error {
	m := tm.machine(c.words[0])
	tm.r.SuccessorNameByID[m.ID] = m.Name
	if successor, isReplaced := m.Labels[naming.ReplacedByLabel]; isReplaced {
		tm.r.SuccessorNameByID[m.ID] = successor
	}
	tm.r.TeamMachines = history.Filter(tm.r.TeamMachines, func(other *history.Machine) bool { return other != m })
	return nil
}

// rename also updates the machines whose place this one has taken, as fleet rename does.
func (tm *team) rename(c command) error {
	former, name := c.words[0], c.words[1]
	tm.machine(former).Name = name
	for _, old := range tm.r.TeamMachines {
		if old.Labels[naming.ReplacedByLabel] == former {
			old.Labels[naming.ReplacedByLabel] = name
		}
	}

	for id, successor := range tm.r.SuccessorNameByID {
		if successor == former {
			tm.r.SuccessorNameByID[id] = name
		}
	}

	return nil
}

// reread opens the selections again, as each command does. Without it, the versions act as if they had recorded no IDs.
func (tm *team) reread() {
	for _, v := range slices.Backward(tm.r.Revisions) {
		body := *v.OpenedBody
		body.Machines = tm.signed[v]
		tm.r.SetAndValidateBody(v, body)
	}
	tm.r.ResolveNameClashes()
}

func (tm *team) inService() []*history.Machine {
	return history.Filter(tm.r.TeamMachines, func(m *history.Machine) bool { return !m.IsReplacedOrExpired() })
}

// deleteReplaced deletes one of the replaced machines, if there is any.
func (ref *referee) deleteReplaced() {
	if old := history.NamesOf(history.Filter(ref.r.TeamMachines, (*history.Machine).IsReplacedOrExpired)); old != nil {
		ref.do("delete " + ref.pick(old...))
	}
}

// checkInherited verifies that exactly the replacements whose predecessors ran a good version pass its health hold.
func (ref *referee) checkInherited(d *Delivery, m *history.Machine, o wire.OrderRecord) {
	ranIt := func(old *history.Machine) bool {
		return old.Labels[naming.ReplacedByLabel] == m.Name && old.InstalledVersion("till").Number == o.Release.Number
	}
	key := fmt.Sprint(m.ID, o.Release.Number)
	isFirst := d.IsCatchUp && m.InstalledVersion("till").Number == 0
	want := isFirst && (ref.inherited[key] || slices.ContainsFunc(ref.r.TeamMachines, ranIt))
	ref.inherited[key] = o.ReleaseBasis.InheritedVersion
	if o.ReleaseBasis.InheritedVersion != want && !o.ReleaseBasis.Urgent { // an urgent order passes anyway
		ref.failf("the order of %s for %s is marked as inherited: %v, want %v", m.Name, o.Release, o.ReleaseBasis.InheritedVersion, want)
	}
}

// checkHeldCanBeFreed runs the command that the overview prints for each held machine, which must end the wait.
func (ref *referee) checkHeldCanBeFreed() {
	for range len(ref.r.Revisions) + 1 {
		sum, _ := Summarize(ref.r)
		if len(sum.HaltedVersions) == 0 {
			ref.checkHalts()
			return
		}

		halt := sum.HaltedVersions[0]
		line := "publish fix" + fmt.Sprint(len(ref.story))
		if halt.CanForceWithAgain {
			line = "again " + strings.Join(halt.WaitingMachines, " ")
			for _, name := range halt.WaitingMachines {
				ref.askedAgain[name] = true
			}
		}

		did := ref.do(line)
		for _, name := range halt.WaitingMachines {
			if waitsForHealth(ref.machine(name)) || strings.Contains(did, "error") {
				ref.failf("the printed command should free %s, but does %q", name, did)
			}
		}
		clear(ref.askedAgain)
	}

	ref.failf("the printed commands should free all machines, but some are still held")
}

// The model knows places instead of names. A swap, a rename and a reinstall under the last name all keep the place.
// While another place has the name "a", neither of the two changes.
func TestReleasesFollowDevicesInRandomHistories(t *testing.T) { // R53
	for seed := range *histories {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			ref := newReferee(t, seed)
			isNamed := map[string]bool{"a": true} // by the current name of the place
			excludes := seed%2 == 1
			if excludes {
				ref.do("own-id; publish v1 --except=a; install")
			} else {
				ref.do("own-id; publish v1 a; install")
			}

			vacant := map[string]bool{} // the names of deleted machines
			for range 3 + seed%12 {
				name, other := ref.pick("a", "b", "c", "d"), ref.pick("a", "b", "c", "d", "e")
				switch exists := ref.r.MachineNamed(name) != nil; {
				case !exists:
					ref.do("join " + name)
					delete(vacant, name)
				case ref.r.MachineNamed(other) == nil && !vacant[other]:
					ref.do("rename " + name + " " + other)
					isNamed[other], isNamed[name] = isNamed[name], false
				case ref.dice.IntN(3) == 0:
					ref.do("delete " + name)
					vacant[name] = true
				case ref.dice.IntN(2) == 0:
					ref.do("swap " + name)
				default:
					ref.deleteReplaced()
				}

				isAmbiguous := ref.r.MachineNamed("a") != nil && !isNamed["a"]
				had := map[string]bool{}
				for _, m := range ref.r.TeamMachines {
					place := cmp.Or(m.Labels[naming.ReplacedByLabel], m.Name)
					had[place] = had[place] || m.InstalledVersion("till").Number != 0
				}

				ref.do("sync; install")
				if sum, _ := Summarize(ref.r); (sum.Ambiguities != nil) != isAmbiguous {
					ref.failf("reported %v, want an ambiguity: %v", sum.Ambiguities, isAmbiguous)
				}

				for _, m := range ref.inService() {
					want := isNamed[m.Name] != excludes
					if isAmbiguous && (m.Name == "a" || isNamed[m.Name]) {
						want = had[m.Name]
					}
					if has := m.InstalledVersion("till").Number != 0; has != want {
						ref.failf("%s has the release: %v, want %v", m.Name, has, want)
					}
				}
			}
		})
	}
}
