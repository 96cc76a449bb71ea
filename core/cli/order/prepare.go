package order

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
)

// prepareAndConfirmBatch plans a batch outside a release. If the batch overrides a machine's window, it warns, and asks at
// a terminal.
func prepareAndConfirmBatch(ctx context.Context, c *command.Call, client *batchcmd.Client, request batch.Request, yes bool) (*batch.Plan, error) {
	plan, err := client.Prepare(ctx, request)
	if err != nil {
		return nil, err
	}
	overridden := plan.MachinesWithWindowOverride()
	if len(overridden) == 0 {
		return plan, nil
	}
	doubt := fmt.Sprintf("--window overrides %s on %s", releasestate.WindowLabel, phrase.JoinNamesTruncated(overridden))
	return plan, releasecmd.WarnAndConfirm(ctx, c, []string{doubt}, yes)
}
