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
	groupsOutput bool // print each different output of a batch once
	via          reach.Reach
	depot        *localstate.Depot // nil if the person has not chosen one
}

func (r outputReader) outputs(finder *batch.Finder) follow.Outputs {
	links := follow.NewLinks(r.via)
	links.Depot = follow.NewDepot(r.depot, finder)
	links.IsOnlySource = r.depot == nil
	return follow.Outputs{Plane: finder.Results, Links: links, Depot: links.Depot}
}

// printWithDepot prints the output of one order over SSH or from the depot. It reports whether it handled the order.
// Otherwise it has printed no output, and the caller tries SSH with the full timeout.
func (r outputReader) printWithDepot(ctx context.Context, c *factory.Call, finder *batch.Finder, o wire.OrderRecord) (handled bool, err error) {
	if r.depot == nil {
		return false, nil
	}

	machines, err := finder.Machines([]wire.OrderRecord{o})
	if err != nil {
		return true, err
	}

	outputs := r.outputs(finder)
	defer outputs.Links.Close()

	if !outputs.Depot.Reaches(machines[0]) {
		return false, nil
	}
	if o.State == wire.OrderWaiting || (wire.OrderEnded(o.State) && o.StartedAt == nil) {
		return true, noOutputError(o)
	}

	one := fanout.NewMachineCall(c, machines[0])
	printed := false
	one.RawOut = usageTrackingWriter{one.RawOut, &printed}
	one.RawErr = usageTrackingWriter{one.RawErr, &printed}

	err = r.addOutputHint(outputs.Print(ctx, one, o.ID), one, o.ID)
	if err == nil && one.LostOutputBytes > 0 && !one.StdoutComplete && needsWholeOutput(c.Call) {
		return true, gapsError()
	}

	gaveUpOnSSH := one.Link != nil && !outputs.Links.Reaches(one.Machine)
	if err == nil || ctx.Err() != nil || printed || !gaveUpOnSSH {
		return true, err
	}

	follow.NoteFailure(c.Call, one.DisplayName(), err)
	c.Notef("fleet: retrying over SSH")
	return false, nil
}

// usageTrackingWriter is a writer that records whether it was used.
type usageTrackingWriter struct {
	io.Writer
	wasWritten *bool
}

func (n usageTrackingWriter) Write(p []byte) (int, error) {
	*n.wasWritten = true
	return n.Writer.Write(p)
}

// addOutputHint adds to an error what the person can do to get the output.
func (r outputReader) addOutputHint(err error, one *fanout.MachineCall, order string) error {
	switch f := fault.Of(err); {
	case err == nil:
		return nil
	case errors.Is(err, follow.ErrNotUploaded):
		return fault.New(fault.NotFound, "not_uploaded", "cannot get all of the output: %w", err).
			WithSteps(
				remedy.Fix("machines retry a failed upload for about a week"),
				remedy.Inspect("to read the output stored on the machine", "run", one.DisplayName(), "--", "sh", "-c", `"$FLEET_AGENTD" output `+order),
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
