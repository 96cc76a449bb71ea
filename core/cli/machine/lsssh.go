package machine

import (
	"context"

	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/sshsetup"
)

// nameSavingSource passes a complete list's names to fleet ssh-setup, for editors.
type nameSavingSource struct {
	machineSource
	setups []sshsetup.Setup
}

func withNamesSavedForSSH(c *factory.Call, p *localstate.Plane, source machineSource) machineSource {
	if setups := sshsetup.OfPlane(c.Factory.Dirs, p.URL()); setups != nil {
		return nameSavingSource{source, setups}
	}
	return source
}

func (s nameSavingSource) eachPage(ctx context.Context, f func(wire.Machines, int) error) error {
	var names []string
	err := s.machineSource.eachPage(ctx, func(page wire.Machines, memory int) error {
		for i := range page.Machines {
			names = append(names, page.Machines[i].Name)
		}
		return f(page, memory)
	})
	if err != nil {
		return err
	}

	for _, setup := range s.setups {
		setup.SaveNames(names) // the list itself has succeeded
	}
	return nil
}
