package order

import (
	"context"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/batch"
)

// offerToFollowDuplicate warns that an identical batch is unfinished. For a typed command, it then offers to follow that batch. It
// reports whether the caller should submit the new batch anyway.
func (opts *runOptions) offerToFollowDuplicate(ctx context.Context, c *factory.Call, client *batchcmd.Client,
	duplicate *batch.Duplicate) (submit bool, err error) {
	c.Notef("fleet: warning: batch %s has the same command and is not finished; a second batch would be paced separately", duplicate.BatchName)
	if opts.yes || c.PromptsDisabled() || c.WantsJSON() {
		return true, nil
	}

	terminal := command.OpenForegroundTerminal()
	if terminal == nil {
		return true, nil
	}
	defer terminal.Close()

	if !duplicate.SameFiles {
		err := terminal.ConfirmIfInteractive(ctx, false, "Its files may differ. Start a second batch anyway? [y/N] ")
		return err == nil, err
	}

	follow, err := terminal.Confirm(ctx, "Follow that batch instead? [y/N] ")
	if err != nil {
		return false, err
	}
	if !follow {
		return false, fault.New(fault.Refused, "not_confirmed", "nothing was submitted").WithSteps(remedy.Fix("to start a second batch anyway, add --yes"))
	}
	if len(opts.fetchPaths) > 0 {
		defer printSaveFetchedHint(ctx, c.Call, client, duplicate.BatchName)
	}

	submitsOnly := opts.isSubmitCommand && !opts.wait
	if opts.detach || submitsOnly {
		_, err := c.Stdout.Println(duplicate.BatchName)
		return false, err
	}

	wait := waitOptions{orderRef: duplicate.BatchName}
	return false, wait.run(ctx, c)
}
