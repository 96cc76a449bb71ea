package order

import (
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// RecordDownloadProgress stores the download progress from a report that ApplyReport has applied. Unlike the state, progress can
// change any number of times, so the caller must not treat such a report as a change of state.
func (o *Order) RecordDownloadProgress(r *wire.OrderReport) (changed bool) {
	if r.DownloadProgress == nil || !o.isDownloading() {
		return false
	}

	d := *r.DownloadProgress
	d.SizeBytes = max(d.SizeBytes, 0)
	d.ReceivedBytes = min(max(d.ReceivedBytes, 0), d.SizeBytes)
	if d.StuckReason != "" {
		d.StuckReason = machine.SanitizeCode(d.StuckReason)
	}

	changed = d != o.Extra.DownloadProgress
	o.Extra.DownloadProgress = d
	return changed
}

func (o *Order) isDownloading() bool {
	return o.State == wire.OrderRunning && o.Extra.Phase == wire.PhaseDownload
}
