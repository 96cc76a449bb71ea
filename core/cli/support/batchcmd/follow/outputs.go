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

// Outputs is the Source that uses SSH where it works, and the depot otherwise. If a connection is lost, the depot
// continues at the byte where it ended.
type Outputs struct {
	Plane Plane
	Links *Links
	Depot *Depot // nil if the user has not chosen one
}

// Reaches implements Source.
func (o Outputs) Reaches(m lookup.Machine) bool { return o.Links.Reaches(m) || o.Depot.Reaches(m) }

// Print implements Source.
func (o Outputs) Print(ctx context.Context, one *fanout.MachineCall, order string) error {
	if !o.Depot.Reaches(one.Machine) {
		return o.printAcrossBoots(ctx, one, order)
	}
	if !o.Links.Reaches(one.Machine) || o.Links.canSkipSSH(ctx, one, order) {
		return o.Depot.print(ctx, one, order, 0)
	}

	at, err := o.Links.print(o.Links.markOptional(ctx, one, order), one, order, 0)
	if err == nil || ctx.Err() != nil {
		return err
	}

	if depotErr := o.Depot.print(ctx, one, order, at); depotErr != nil {
		return fmt.Errorf("%w (over SSH: %v)", depotErr, err)
	}

	return nil
}

// countedStdout writes to One.Out, and adds to One.StdoutBytes.
type countedStdout struct{ one *fanout.MachineCall }

func (c countedStdout) Write(p []byte) (int, error) {
	n, err := c.one.RawOut.Write(p)
	c.one.StdoutBytes += int64(n)
	return n, err
}

// outputWriter writes each byte of an order's output once, and says where some are missing.
type outputWriter struct {
	one     *fanout.MachineCall
	offset  int64 // the offset of the next byte to write
	queries agentclient.QueryFilter
}

func newOutputWriter(one *fanout.MachineCall, at int64) *outputWriter {
	return &outputWriter{one: one, offset: at}
}

func (w *outputWriter) write(part depot.Part) error {
	if part.Offset > w.offset {
		w.one.Notef("fleet: %d bytes of output are missing, because the machine did not upload them", part.Offset-w.offset)
		w.one.LostOutputBytes += part.Offset - w.offset
		w.offset = part.Offset
	}

	end := part.Offset
	for _, piece := range part.Pieces {
		end += int64(len(piece.Data))
		if end <= w.offset {
			continue
		}

		data := piece.Data[int64(len(piece.Data))-(end-w.offset):]
		var to io.Writer = countedStdout{w.one}
		terminal := command.IsTerminal(w.one.Stdout)
		if piece.Stderr {
			to = w.one.RawErr
			terminal = command.IsTerminal(w.one.Stderr)
		}

		if terminal {
			data = w.queries.Strip(data)
		}
		if _, err := to.Write(data); err != nil {
			return err
		}
		w.offset = end
	}

	return nil
}
