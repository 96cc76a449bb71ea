package teamplugins

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/advice"
	"fleet.example/fleet/core/workstation/teamdir"
)

// FindDrift compares the machines' reports with the team's pins. It returns nothing, and makes no request, for a team without pins.
func FindDrift(ctx context.Context, v *teamdir.View, client *planeclient.Client) ([]advice.PluginDrift, error) {
	pins := slices.DeleteFunc(Pins(v), func(pin plugin.Pin) bool { return !wire.IsMachinePluginName(pin.Name()) })
	if len(pins) == 0 {
		return nil, nil
	}

	drifts := make([]advice.PluginDrift, len(pins))
	_, err := client.EachMachine(ctx, wire.MachineFilter{}, func(m wire.Machine, _ int) error {
		for i, pin := range pins {
			addIfDifferent(&drifts[i], pin, &m)
		}
		return nil
	})
	return drifts, err
}

func addIfDifferent(d *advice.PluginDrift, pin plugin.Pin, m *wire.Machine) {
	d.Name, d.Version = pin.Name(), pin.Description.Version
	agent := m.Agent
	if !pin.GoesTo(agent.OS, agent.Arch) || m.LastCheckAgeS == nil { // a machine reports its plugins when it checks in
		return
	}

	has := artifact.ContentsReportedByPlane(agent).Plugin(d.Name)
	switch name := cmp.Or(m.Name, m.ID); {
	case has.SHA256 == pin.SHA256ByPlatform[agent.OS+"/"+agent.Arch]:
	case artifact.IsNewerPluginVersion(has.Version, d.Version) && has.Version != pin.DowngradesFrom:
		d.Newer = append(d.Newer, name)
	default:
		d.Outdated = append(d.Outdated, name)
	}
}
