package complete

import (
	"context"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// takesPersonName reports whether a command's NAME argument refers to an existing user.
func takesPersonName(command string) bool {
	return strings.HasPrefix(command, "person ") || command == "team rm" || command == "team add"
}

// withPlaneClient calls "ask" with a plane client and the short timeout for completion. It does nothing if the user is not
// logged in.
func withPlaneClient(ctx context.Context, c *factory.Call, ask func(context.Context, *localstate.Plane, *planeclient.Client)) {
	p, client, err := c.Factory.ConnectPlaneWithoutPrompt()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, LookupTimeout)
	defer cancel()
	ask(ctx, p, client)
}

// completeBatchIDs returns the IDs of recent batches. A colleague's batch is returned as USER:ID.
func completeBatchIDs(ctx context.Context, c *factory.Call) (found []command.Candidate) {
	withPlaneClient(ctx, c, func(ctx context.Context, p *localstate.Plane, client *planeclient.Client) {
		batches, _ := client.BatchesWithID(ctx, "")
		for _, b := range batches {
			word := b.ID
			if b.Submitter != p.Login().Person() {
				word = b.Submitter + ":" + word
			}
			found = append(found, command.Candidate{Word: word})
		}
	})
	return found
}

// personNamesByFingerprint returns the names of the users at the plane and in the team, by the fingerprints of their keys.
func personNamesByFingerprint(ctx context.Context, p *localstate.Plane, client *planeclient.Client) map[string]string {
	holders := map[string]string{}
	list, _ := client.Persons(ctx)
	for _, person := range list.Persons {
		for _, key := range person.Keys {
			holders[key.Fingerprint] = person.Name
		}
	}

	if v := p.Team(); v != nil {
		for _, person := range v.People {
			for _, key := range person.Keys {
				holders[key.Fingerprint] = person.Name
			}
		}
	}

	return holders
}

func completePeople(ctx context.Context, c *factory.Call) (found []command.Candidate) {
	withPlaneClient(ctx, c, func(ctx context.Context, p *localstate.Plane, client *planeclient.Client) {
		for _, name := range slices.Compact(slices.Sorted(maps.Values(personNamesByFingerprint(ctx, p, client)))) {
			found = append(found, command.Candidate{Word: name})
		}
	})
	return found
}

// completeKeyFingerprints returns the keys of the user that the first argument names. For fleet signers, it returns the signers
// of the named machines, or else everybody's keys.
func completeKeyFingerprints(ctx context.Context, c *factory.Call, name string) (found []command.Candidate) {
	withPlaneClient(ctx, c, func(ctx context.Context, p *localstate.Plane, client *planeclient.Client) {
		holders := personNamesByFingerprint(ctx, p, client)
		keys := slices.Sorted(maps.Keys(holders))
		switch {
		case takesPersonName(name):
			keys = slices.DeleteFunc(keys, func(key string) bool { return holders[key] != c.Arg(0) })
		case len(c.Args) > 0:
			keys = machineSignerFingerprints(ctx, client, c.Args)
		}
		for _, key := range keys {
			found = append(found, command.Candidate{Word: key, Description: holders[key]})
		}
	})

	return found
}

func machineSignerFingerprints(ctx context.Context, client *planeclient.Client, words []string) (keys []string) {
	words = slices.DeleteFunc(slices.Clone(words), func(word string) bool { return wire.CheckName(word) != nil && !wire.IsMachineID(word) })
	machines, _ := client.ResolveMachines(ctx, words)
	var ids []string
	for _, m := range machines {
		ids = append(ids, m.ID)
	}

	reports, _ := client.ReportedSigners(ctx, ids)
	for _, report := range reports {
		for _, signer := range report.Signers {
			keys = append(keys, signer.Fingerprint)
		}
	}

	slices.Sort(keys)
	return slices.Compact(keys)
}
