package session

import (
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

// canRunInMux reports whether the mux may run the call. The mux has neither the person's terminal nor their file
// descriptors. JSON output is buffered, and would be lost if the mux exited. The mux's client also cannot report errors in JSON.
func (opts *execOptions) canRunInMux(c *command.Call) bool {
	for _, name := range opts.variables.Files {
		if name != "" && !reach.IsProcessIndependentFile(c.ResolvePath(name)) {
			return false
		}
	}
	printsJSON := c.JSON || c.JSONLines
	hasSessionOptions := opts.allocatePTY || opts.scriptSet || opts.timeout != 0 || opts.sessionName.set
	return fanout.NamesOneMachine(c) && !hasSessionOptions && !printsJSON
}

// routeOutputViaMuxClient lets the client of the mux count every byte of the session's output, including the missing ones. The
// client needs that offset to continue the command if the mux ends.
func routeOutputViaMuxClient(client reach.MuxClient, local *agentclient.Attachment) {
	local.Stderr = client.Stderr()
	local.Flush = client.Flush
	if noteSkip := local.OnOutputSkipped; noteSkip != nil {
		local.OnOutputSkipped = func(from, to int64) {
			client.ReportOutputGap(to - from)
			noteSkip(from, to)
		}
	}

	noteLoss := local.OnOutputLost
	local.OnOutputLost = func(from, to int64) {
		client.ReportOutputGap(to - from)
		noteLoss(from, to)
	}
}
