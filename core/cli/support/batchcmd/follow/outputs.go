package follow

import (
	"context"
	"fmt"
	"io"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/lookup"
)

// DepotHint tells a user without a depot how to get one.
var DepotHint = remedy.Inspect("to get output without SSH", "help", "depot")

// SSHOrDepotOutput is the OutputSource that uses SSH where it works, and the depot otherwise. If a connection is lost, the depot
// continues at the byte where it ended.
type SSHOrDepotOutput struct {
	Plane Plane
	Links *SSHAccess
	Depot *DepotReader // nil if the user has not chosen one
}

// Reaches implements OutputSource.
func (o SSHOrDepotOutput) Reaches(m lookup.Machine) bool {
	return o.Links.Reaches(m) || o.Depot.Reaches(m)
}

// Print implements OutputSource.
func (o SSHOrDepotOutput) Print(ctx context.Context, one *fanout.MachineCall, order string) error {
	if !o.Depot.Reaches(one.Machine) {
		return o.printAcrossBoots(ctx, one, order)
	}
	if !o.Links.Reaches(one.Machine) || o.Links.canSkipSSH(ctx, one, order) {
		return o.Depot.printOutputFrom(ctx, one, order, 0)
	}

	at, err := o.Links.printOutputFrom(o.Links.withOptionalSSH(ctx, one, order), one, order, 0)
	if err == nil || ctx.Err() != nil {
		return err
	}

	if depotErr := o.Depot.printOutputFrom(ctx, one, order, at); depotErr != nil {
		return fmt.Errorf("%w (over SSH: %v)", depotErr, err)
	}

	return nil
}

// countedStdout writes to MachineCall.RawOut, and adds to MachineCall.StdoutBytes.
type countedStdout struct{ machineCall *fanout.MachineCall }

func (c countedStdout) Write(p []byte) (int, error) {
	n, err := c.machineCall.RawOut.Write(p)
	c.machineCall.StdoutBytes += int64(n)
	return n, err
}

// outputWriter writes each byte of an order's output once, and says where some are missing.
type outputWriter struct {
	machineCall         *fanout.MachineCall
	nextOffset          int64 // the offset of the next byte to write
	terminalQueryFilter agentclient.QueryFilter
}

func newOutputWriter(one *fanout.MachineCall, at int64) *outputWriter {
	return &outputWriter{machineCall: one, nextOffset: at}
}

func (w *outputWriter) write(part depot.OutputPart) error {
	if part.Offset > w.nextOffset {
		w.machineCall.Notef("fleet: %d bytes of output are missing, because the machine did not upload them", part.Offset-w.nextOffset)
		w.machineCall.LostOutputBytes += part.Offset - w.nextOffset
		w.nextOffset = part.Offset
	}

	end := part.Offset
	for _, piece := range part.Pieces {
		end += int64(len(piece.Data))
		if end <= w.nextOffset {
			continue
		}

		data := piece.Data[int64(len(piece.Data))-(end-w.nextOffset):]
		var to io.Writer = countedStdout{w.machineCall}
		terminal := command.IsTerminal(w.machineCall.Stdout)
		if piece.IsStderr {
			to = w.machineCall.RawErr
			terminal = command.IsTerminal(w.machineCall.Stderr)
		}

		if terminal {
			data = w.terminalQueryFilter.Strip(data)
		}
		if _, err := to.Write(data); err != nil {
			return err
		}
		w.nextOffset = end
	}

	return nil
}
