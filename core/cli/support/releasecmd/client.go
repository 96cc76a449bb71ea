package releasecmd

import (
	"net/http"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/reach"
)

// maxAttempts limits how often a command starts while colleagues keep changing the team.
const maxAttempts = 4

// WithTeamChangeRetry calls use() with a client for orders. If use() fails because a colleague just changed the member list,
// WithTeamChangeRetry fetches the new list and calls use() again, so that the new list decides who may sign and decrypt.
// Repeating is safe, because that failure happens while encrypting, before any order is submitted.
func WithTeamChangeRetry(c *factory.Call, via reach.Reach, signKey string, use func(*batchcmd.Client) error) error {
	for attempt := 1; ; attempt++ {
		client, err := batchcmd.Open(c, via, signKey)
		if err != nil {
			return err
		}

		before := client.Plane.Team()
		err = use(client)
		client.Close()

		isOutdated := depot.HasStatus(err, http.StatusConflict) || fault.CodeOf(err) == "team_list_older"
		if !isOutdated || !before.Mode().InDepot() || attempt == maxAttempts {
			return err
		}

		c.Factory.RefetchTeam(client.Plane)
		if client.Plane.Team().ListDigest == before.ListDigest {
			return err
		}
		c.Notef("fleet: the team just changed; starting over")
	}
}
