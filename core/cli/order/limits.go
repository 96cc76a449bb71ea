package order

import (
	"errors"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// checkKeyLimits refuses a person's work that the team's list forbids, with a machine's exit code. A typing mistake then
// leaves no failed order. A job still leaves its orders, because only their failure tells the team that the job is broken.
func checkKeyLimits(c *factory.Call, client *batchcmd.Client, job batch.Job) error {
	p := client.Plane
	isJob := c.WantsJSON() || c.Factory.Identity.JobInvitation != nil || c.Factory.Identity.HasAutomationToken()
	hasLatestList := p.Membership().SyncsThroughDepot() && c.Factory.LastTeamSyncError() == nil
	if isJob || !hasLatestList || !p.Login().HasLimitedKey() {
		return nil
	}

	public, err := client.Batches.SigningKey.PublicKey()
	if err != nil {
		return err
	}

	key, listed := teamlist.FindKey(p.Team().MemberList.Keys(), ssh.FingerprintSHA256(public))
	if !listed || key.IsViewOnly() { // the plane refuses a viewer's orders
		return nil
	}

	mayCount := func(m lookup.Machine) bool {
		audienceKey, _ := p.MachineKeys().AudienceKey(m.ID) // the submission reports a missing address
		return audienceKey.Value == "" || key.IsValidOnMachine(audienceKey.Value)
	}

	allowed := remedy.Inspect("your key allows " + signerfile.DescribeRights(key.Signer))
	err = orderformat.CheckSignerLimits(key.Signer, job.SampleOrder(time.Now()))
	if !slices.ContainsFunc(job.Machines, mayCount) {
		err = errors.New("the key is limited to other machines")
		allowed = remedy.Inspect("to list them", "team", "status")
	}
	if err != nil {
		return fault.New(fault.Partial, wire.OrderNotAllowed, "no order was submitted (%s): %w", wire.OrderNotAllowed, err).
			WithSteps(
				allowed,
				remedy.Fix("if the machine grants your key more access than the team does, add --detach to skip this check"),
			)
	}

	return nil
}
