package team

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// FormerKey is a key that a team has removed, and that has not gone everywhere.
type FormerKey struct {
	Person      string   `json:"person"`
	Fingerprint string   `json:"fingerprint"`
	Still       []string `json:"still"` // the machines whose last report has the key
	// Maybe has the machines that have not reported all of their signers since the removal.
	Maybe []string `json:"maybe"`
	// Plane is the person at the plane who can still log in with the key.
	Plane string `json:"plane,omitempty"`
	// Depot is true if the built-in depot does not confirm the removal. FormerKeys does not ask it.
	Depot bool `json:"depot,omitempty"`
}

// ReportedFormerKeys compares the machines' reports with the keys that the plane's team has removed. It does not look at orders,
// so an order that has expired changes nothing. A machine of the team that the plane does not list may accept every key.
func ReportedFormerKeys(ctx context.Context, c *command.Call, plane *operator.Plane, client *planeclient.Client) ([]FormerKey, error) {
	v := plane.Team()
	if v == nil || len(v.List.Former) == 0 {
		return nil, nil
	}
	names, err := allMachines(ctx, c, v, client)
	if err != nil {
		return nil, err
	}
	reports, err := client.Signers(ctx, slices.Collect(maps.Keys(names)))
	if f := fault.Of(err); f != nil && f.Code != wire.CodeBadRequest && f.Code != wire.CodeNotFound { // an older plane has no reports
		return nil, err
	}
	logsIn := map[string]string{}
	persons, _ := client.Persons(ctx) // a token may not list people
	for _, person := range persons.Persons {
		for _, key := range person.Keys {
			if !person.Locked {
				logsIn[key.Fingerprint] = person.Name
			}
		}
	}
	var all []FormerKey
	for _, former := range v.List.Former {
		key := whereAccepted(former, names, reports, time.Now())
		key.Plane = logsIn[former.Fingerprint]
		if len(key.Still)+len(key.Maybe) > 0 || key.Plane != "" {
			all = append(all, key)
		}
	}
	return all, nil
}

// allMachines returns the names of the plane's and the team's machines, by ID.
func allMachines(ctx context.Context, c *command.Call, v *teamdir.View, client *planeclient.Client) (map[string]string, error) {
	listed, err := client.Places(ctx, wire.MachineFilter{})
	if err != nil {
		return nil, err
	}
	names := map[string]string{}
	for _, m := range listed {
		names[m.ID] = view.MachineName(m.Name, m.ID)
	}
	entries, err := operator.DirsOf(c.Getenv).TeamMachines(v)
	for _, m := range entries {
		if _, known := names[m.ID]; !known && !m.Deleted {
			names[m.ID] = m.Label()
		}
	}
	return names, err
}

func whereAccepted(former teamlist.Former, names map[string]string, reports map[string]wire.MachineSigners, now time.Time) FormerKey {
	key := FormerKey{Person: former.Name, Fingerprint: former.Fingerprint, Still: []string{}, Maybe: []string{}}
	isKey := func(s wire.ReportedSigner) bool { return s.Fingerprint == former.Fingerprint }
	for id, name := range names {
		report := reports[id]
		switch {
		case slices.ContainsFunc(report.Signers, isKey):
			key.Still = append(key.Still, name)
		case report.Incomplete || report.AgeS == nil || *report.AgeS > now.Sub(former.At).Seconds():
			key.Maybe = append(key.Maybe, name)
		}
	}
	slices.Sort(key.Still)
	slices.Sort(key.Maybe)
	return key
}

// FormerKeys returns the team's removed keys that a machine, the plane or the depot may still accept.
func FormerKeys(ctx context.Context, c *command.Call, p *operator.Plane) ([]FormerKey, error) {
	if len(p.Team().List.Former) == 0 {
		return nil, nil
	}
	_, client, err := operator.Connect(c)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	keys, err := ReportedFormerKeys(ctx, c, p, client)
	if err != nil {
		return nil, err
	}
	return withDepot(ctx, c, p.Team(), keys), nil
}

// withDepot adds the former keys that the team's built-in depot may accept.
func withDepot(ctx context.Context, c *command.Call, v *teamdir.View, keys []FormerKey) []FormerKey {
	client := builtInDepot(c, v)
	if client == nil {
		return keys
	}
	defer client.Close()
	refused, _ := client.FormerKeys(ctx, v.List.Team) // a depot that does not answer confirms nothing
	for _, former := range v.List.Former {
		if slices.Contains(refused, former.Fingerprint) {
			continue
		}
		i := slices.IndexFunc(keys, func(key FormerKey) bool { return key.Fingerprint == former.Fingerprint })
		if i < 0 {
			i = len(keys)
			keys = append(keys, FormerKey{Person: former.Name, Fingerprint: former.Fingerprint, Still: []string{}, Maybe: []string{}})
		}
		keys[i].Depot = true
	}
	return keys
}
