package batchcmd

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/batch"
)

// NewStderrPrinter returns the batch.Printer that writes to the command's standard error.
func NewStderrPrinter(c *command.Call) batch.Printer { return printer{c} }

type printer struct{ call *command.Call }

func (p printer) Notef(format string, args ...any) { p.call.Notef(format, args...) }

func (p printer) Verbosef(format string, args ...any) { cmdflags.Verbosef(p.call, format, args...) }

func (p printer) PrintEarlyFailures(failed []batch.Target) bool {
	if p.call.WantsJSON() {
		return false
	}
	causes := fanout.NewFailurePrinter(p.call)
	for _, m := range failed {
		causes.Add(fanout.FailureOf(m.Machine, m.Err))
	}
	causes.Flush()
	return true
}
