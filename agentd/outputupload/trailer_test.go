package outputupload

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/depot"
)

func TestTrailerFollowsOutputThatMayHaveGaps(t *testing.T) {
	for _, c := range []struct {
		name, exit string
		usedBytes  int64
		want       []byte
	}{
		{"full depot", `{"stdout_bytes": 5}`, depot.MaxOutputBytes - depot.OutputReserveBytes, depot.EncodeOutputTrailer(5)},
		{"short output", `{"stdout_bytes": 5}`, 0, nil},
		{"older session host", `{}`, depot.MaxOutputBytes - depot.OutputReserveBytes, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMachine(t, c.usedBytes)
			m.after(time.Minute, func() {
				m.print("start")
				must(t, os.WriteFile(filepath.Join(m.dir, shim.ExitFile), []byte(c.exit), 0o600))
				m.finished = true
			})

			m.want("start$", false)
			if !bytes.Equal(m.trailer, c.want) {
				t.Errorf("%s: got the trailer %v, want %v", c.name, m.trailer, c.want)
			}
		})
	}
}
