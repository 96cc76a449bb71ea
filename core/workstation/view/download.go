package view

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
