package agent

import (
	"cmp"
	"encoding/json"
	"math"
	"path/filepath"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

const (
	// rewriteFactsAfter is how long unchanged facts are not written again. Only a write shows that a quota is used up,
	// but each write costs ext4 about 130 kB.
	rewriteFactsAfter = 8 * time.Hour
	// clockOffsetNoiseMS is how much the measured clock offset can vary without a write.
	clockOffsetNoiseMS = 1000
	maxFactsSize       = 64 << 10
)

// writeProbeFacts gives the probes the facts that only agentd knows, such as the clock offset. It leaves the file alone if
// that has these facts, and nothing suggests that a write would fail.
func (a *Agent) writeProbeFacts() {
	defer debug.FreeOSMemory() // agentd is idle most of the time
	facts := wire.AgentFacts{Schema: wire.SchemaAgentFacts, CredentialWriteError: cmp.Or(a.credentials.Status().WriteProblem, a.certs.Status().WriteProblem)}
	if l := a.checkInLoop.Load(); l != nil {
		if off := l.ClockOffset(); off != nil {
			facts.ClockOffsetMS = new(float64(off.Microseconds()) / 1000)
		}
	}

	path := filepath.Join(a.Dirs.Data, agentpath.ProbeFactsFile)
	written := a.probeFactsWrittenAt.Load()
	isRecent := written != nil && time.Since(*written) < rewriteFactsAfter
	if isRecent && unix.Access(a.Dirs.Data, unix.W_OK) == nil && fileHasFacts(path, facts) {
		return
	}

	text, err := json.Marshal(facts)
	if err != nil {
		return
	}

	err = durable.WriteFile(path, append(text, '\n'), 0o600)
	a.diskUnwritableBlocker.Store(blockerForWriteError(a.Dirs.Data, err))
	if err != nil {
		a.probeFactsWrittenAt.Store(nil)
		a.Log.Warn("cannot save the clock offset for the probes", "error", err)
		return
	}
	a.probeFactsWrittenAt.Store(new(time.Now()))
}

// fileHasFacts reports whether the file has these facts, apart from the noise in the clock offset.
func fileHasFacts(path string, facts wire.AgentFacts) bool {
	var stored wire.AgentFacts
	text, err := durable.ReadPrivate(path, maxFactsSize)
	if err != nil || json.Unmarshal(text, &stored) != nil {
		return false
	}
	if stored.ClockOffsetMS != nil && facts.ClockOffsetMS != nil && math.Abs(*stored.ClockOffsetMS-*facts.ClockOffsetMS) < clockOffsetNoiseMS {
		stored.ClockOffsetMS = facts.ClockOffsetMS
	}
	return stored == facts
}
