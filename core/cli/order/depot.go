package order

import (
	"context"
	"errors"
	"io"

	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
)

// outputReader gets output for fleet order output.
type outputReader struct {
	groupIdenticalOutput bool // print each different output of a batch once
	via                  reach.Reach
	depot                *localstate.Depot // nil if the person has not chosen one
}

func (r outputReader) newOutputSource(finder *batch.Finder) follow.SSHOrDepotOutput {
	links := follow.NewSSHAccess(r.via)
	links.Depot = follow.NewDepotReader(r.depot, finder)
	links.IsOnlyOutputSource = r.depot == nil
	return follow.SSHOrDepotOutput{Plane: finder.VerifyingClient, Links: links, Depot: links.Depot}
}

// tryPrintViaSSHOrDepot prints the output of one order over SSH or from the depot. It reports whether it handled the order.
// If not, it has printed no output, and the caller tries SSH with the full timeout.
func (r outputReader) tryPrintViaSSHOrDepot(ctx context.Context, c *factory.Call, finder *batch.Finder, o wire.OrderRecord) (handled bool, err error) {
	if r.depot == nil {
		return false, nil
	}

	machines, err := finder.MachinesOfOrders([]wire.OrderRecord{o})
	if err != nil {
		return true, err
	}

	outputs := r.newOutputSource(finder)
	defer outputs.Links.Close()

	if !outputs.Depot.Reaches(machines[0]) {
		return false, nil
	}
	if hasNotStarted(o) {
		return true, noOutputError(o)
	}

	one := fanout.NewMachineCall(c, machines[0])
	printed := false
	one.RawOut = writeDetector{one.RawOut, &printed}
	one.RawErr = writeDetector{one.RawErr, &printed}

	err = r.explainOutputError(outputs.Print(ctx, one, o.ID), one, o.ID)
	if err == nil && hasFatalOutputGap(c.Call, one) {
		return true, incompleteOutputError()
	}

	gaveUpOnSSH := one.Link != nil && !outputs.Links.Reaches(one.Machine)
	if err == nil || ctx.Err() != nil {
		return true, err
	}
	if printed || !gaveUpOnSSH {
		return true, err
	}

	follow.PrintFailure(c.Call, one.DisplayName(), err)
	c.Notef("fleet: retrying over SSH")
	return false, nil
}

// writeDetector is a writer that records whether it was used.
type writeDetector struct {
	io.Writer
	wasWritten *bool
}

func (d writeDetector) Write(p []byte) (int, error) {
	*d.wasWritten = true
	return d.Writer.Write(p)
}

// readStoredOutputStep returns a hint with a new order, which prints an earlier order's output from the machine's disk.
func readStoredOutputStep(label, machine, order string) remedy.Step {
	return remedy.Inspect(label, "run", machine, "--", "sh", "-c", `"$FLEET_AGENTD" output `+order)
}

// explainOutputError adds to an error what the person can do to get the output.
func (r outputReader) explainOutputError(err error, one *fanout.MachineCall, order string) error {
	switch f := fault.Of(err); {
	case err == nil:
		return nil
	case errors.Is(err, follow.ErrNotUploaded):
		return fault.New(fault.NotFound, "not_uploaded", "cannot get all of the output: %w", err).
			WithSteps(
				remedy.Fix("machines retry a failed upload for about a week"),
				readStoredOutputStep("to read the output stored on the machine", one.DisplayName(), order),
			)
	case r.depot != nil && f.Code == "no_destination":
		return f.AddSteps(remedy.Inspect("the depot works only if this workstation has the machine's encryption key", "help", "host", "audience"))
	case r.depot != nil:
		return localstate.WrapDepotError(err)
	case f.Code != "no_destination" && f.ExitStatus != fault.Unreachable:
		return err
	default:
		return f.AddSteps(follow.DepotHint)
	}
}
