package release

import (
	"fmt"

	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/view"
)

func (ready *prepared) freezeWarnings() []string {
	named := history.Filter(ready.Machines, func(m *history.Machine) bool { return m.IsFrozen(ready.Version.Release) })
	if len(named) == 0 || !ready.ChangesVersion() {
		return nil
	}
	return []string{fmt.Sprintf("warning: %s overrides the freeze of %s", ready.Version.Mark(), view.Names(history.NamesOf(named)))}
}
