package follow

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

// maxProgressMachines is the number of machines up to which a watch shows the progress of each download.
const maxProgressMachines = 5

// downloadProgress is what the user was last told about a download.
type downloadProgress struct {
	progressTenths int // of the size, plus 1
	stuckReason    string
}

// printDownloadProgress prints a download's progress at every 10%, and why it is stuck, if it is. In a batch larger than
// maxProgressMachines, it names only one machine per reason.
func (r *watchRun) printDownloadProgress(m *watchedOrder) {
	d := m.Order.DownloadProgress
	if d == nil || r.json {
		return
	}

	now := downloadProgress{d.Percent()/10 + 1, d.StuckReason}
	if now == m.lastShownProgress {
		return
	}

	m.lastShownProgress = now
	name := r.Report.MachineLabel(m.Machine)
	description := phrase.DescribeDownloadProgress(*d)
	if cause := describeStuckDownload(d.StuckReason); cause != "" {
		description += " (" + cause + ")"
	}

	if len(r.targets) <= maxProgressMachines {
		r.notef("fleet: %s: %s", name, description)
	} else if r.markNoteIfNew("download " + describeStuckDownload(d.StuckReason)) {
		r.notef("fleet: %s: %s; for the other machines, see fleet order ls --batch %s", name, description, command.Quote(r.BatchName))
	}
}

// describeStuckDownload explains a value of wire.OrderDownload.StuckReason, or returns "".
func describeStuckDownload(code string) string {
	switch code {
	case wire.StuckUnreachable:
		return "the machine cannot connect to the depot"
	case wire.StuckSilent:
		return "the machine gets no response from the depot"
	case wire.StuckCertificate:
		return "the machine sees the wrong certificate, possibly from a captive portal"
	case wire.StuckProxy:
		return "the machine's proxy is down, rejects its credentials or blocks the depot; fleet show has the cause"
	case wire.StuckFailing:
		return "the depot returns an error to the machine"
	}

	return ""
}
