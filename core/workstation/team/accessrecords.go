package team

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// ReadAccessRecords fetches the plane's users and tokens, and the machines' signers. On an error, it also returns the parts
// that it could read.
func ReadAccessRecords(ctx context.Context, client *planeclient.Client, machines []teamdir.Machine) (r AccessRecords, err error) {
	if r.OldAgentNamesByID, err = MachinesLackingFeature(ctx, client, wire.FeatureAccess); err != nil {
		return r, err
	}

	var ids []string
	for _, m := range machines {
		if !m.Deleted {
			ids = append(ids, m.ID)
		}
	}

	signers, signersErr := client.ReportedSigners(ctx, ids)
	persons, personsErr := client.Persons(ctx)
	tokens, tokensErr := client.Tokens(ctx)
	return AccessRecords{persons, tokens.Tokens, signers, r.OldAgentNamesByID}, cmp.Or(signersErr, personsErr, tokensErr)
}

// MachinesLackingFeature returns the names of the machines whose agents lack a feature, by ID.
func MachinesLackingFeature(ctx context.Context, client *planeclient.Client, feature string) (map[string]string, error) {
	names := map[string]string{}
	_, err := client.EachMachine(ctx, wire.MachineFilter{}, func(m wire.Machine, _ int) error {
		if m.Presence != wire.Never && !slices.Contains(m.Agent.FeatureAnswers, feature) {
			names[m.ID] = cmp.Or(m.Name, m.ID)
		}
		return nil
	})
	return names, err
}
