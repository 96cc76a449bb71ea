package activitylog

import (
	"encoding/json"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestFilesOfALargeCopyFitIntoOneLine(t *testing.T) {
	var f WrittenFiles
	for range 10000 {
		f.Add("/etc/\x01\x02")
	}
	text, _ := json.Marshal(f.paths)
	if len(f.paths) == 0 || len(f.paths)+f.omittedCount != 10000 || len(text) > wire.MaxActivityLineBytes/2 {
		t.Errorf("%d paths in %d bytes, and %d more", len(f.paths), len(text), f.omittedCount)
	}
}
