package phrase

import (
	"fmt"

	"fleet.example/fleet/core/protocol/wire"
)

// DescribeDownloadProgress describes a download, as in "download 40% of 5.0 MB, stuck: depot_silent".
func DescribeDownloadProgress(d wire.OrderDownload) string {
	text := fmt.Sprintf("%s %d%% of %.1f MB", wire.PhaseDownload, d.Percent(), max(float64(d.SizeBytes)/1e6, 0.1))
	if d.StuckReason != "" {
		text += ", stuck: " + d.StuckReason
	}
	return text
}

// DescribeBytesDownloaded describes wire.OrderRecord.DownloadedTotal, or the sum for several orders.
func DescribeBytesDownloaded(d wire.OrderDownload) string {
	return fmt.Sprintf("downloaded %s for %s", DecimalSize(d.ReceivedBytes), DecimalSize(d.SizeBytes))
}

// DecimalSize returns a number of bytes in the units in which links are metered.
func DecimalSize(bytes int64) string {
	switch {
	case bytes < 1e3:
		return fmt.Sprintf("%d bytes", bytes)
	case bytes < 1e6:
		return fmt.Sprintf("%.1f kB", float64(bytes)/1e3)
	}
	return fmt.Sprintf("%.1f MB", float64(bytes)/1e6)
}
