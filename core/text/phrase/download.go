package phrase

import (
	"fmt"

	"fleet.example/fleet/core/protocol/wire"
)

// DownloadWords describes a download, as in "download 40% of 5.0 MB, stuck: depot_silent".
func DownloadWords(d wire.OrderDownload) string {
	words := fmt.Sprintf("%s %d%% of %.1f MB", wire.PhaseDownload, d.Percent(), max(float64(d.SizeBytes)/1e6, 0.1))
	if d.Stuck != "" {
		words += ", stuck: " + d.Stuck
	}
	return words
}

// DownloadedWords describes wire.OrderRecord.Downloaded, or the sum for several orders.
func DownloadedWords(d wire.OrderDownload) string {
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
