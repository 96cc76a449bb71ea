package order

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// minDownloadReportInterval is the shortest time between two reports of progress, for all orders together. The plane charges for
// them, and the machine needs the rest of its credit for check-ins.
const minDownloadReportInterval = 5 * time.Second

// recordDownloadProgress makes the runner report a running order again when its download has changed.
func (r *Runner) recordDownloadProgress(n JournalKey, d wire.OrderDownload) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.progress[n]
	if d == p.download || d == (wire.OrderDownload{}) || time.Since(r.downloadReportedAt) < minDownloadReportInterval {
		return
	}
	p.download = d
	r.progress[n] = p
	r.downloadReportedAt = time.Now()
	delete(r.leaseRenewAt, n)
}

// reportedDownload returns the value for wire.OrderReport.DownloadProgress.
func (p progress) reportedDownload() *wire.OrderDownload {
	if p.phase != wire.PhaseDownload || p.download.SizeBytes == 0 {
		return nil
	}
	return &p.download
}
