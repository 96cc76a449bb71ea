package readiness

import (
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// allProbes stands for the name of a probe if agentd-probes itself has failed.
	allProbes = ""
	// maxFailureDetail is the maximum length of the blocker's text, in bytes.
	maxFailureDetail = 400
)

// probeFailures describes the probes that failed in the last run.
type probeFailures struct {
	errorByProbe          map[string]string // by the name of the probe
	lacksEarlierResult    bool              // one of them has no earlier result
	consecutiveFailedRuns int               // how many runs in a row have had a failure
	userRequestedRun      bool              // a user requested the last run
}

// recordRun records the failures of a run, and logs those that are new.
func (f *probeFailures) recordRun(log hclog.Logger, errors map[string]string, unknown bool) {
	for name, why := range errors {
		switch last, known := f.errorByProbe[name]; {
		case known && last == why:
		case name == allProbes:
			log.Warn("cannot run the probes; keeping their last results", "error", why)
		default:
			log.Warn("a probe failed; keeping its last result", "probe", name, "error", why)
		}
	}

	f.errorByProbe, f.lacksEarlierResult = errors, unknown
	f.consecutiveFailedRuns++
	if len(errors) == 0 {
		f.consecutiveFailedRuns = 0
	}
}

// blockers returns the blocker probe_failed, or nothing. The machine must not look ready while a probe has never
// returned a result (R15). Otherwise the blocker only warns. A probe can miss its deadline on a busy machine, so a
// first failure shows only if a user requested the run.
func (f *probeFailures) blockers() []wire.Blocker {
	severity := wire.SeverityBlock
	if !f.lacksEarlierResult {
		mayBeBusyMachine := f.consecutiveFailedRuns == 1 && !f.userRequestedRun
		if f.consecutiveFailedRuns == 0 || mayBeBusyMachine {
			return nil
		}
		severity = wire.SeverityWarn
	}

	var reasons []string
	for _, name := range slices.Sorted(maps.Keys(f.errorByProbe)) {
		if name == allProbes {
			reasons = append(reasons, f.errorByProbe[name])
		} else {
			reasons = append(reasons, "the probe "+name+" failed: "+f.errorByProbe[name])
		}
	}

	detail := strings.Join(reasons, "; ")
	detail = strings.ToValidUTF8(detail[:min(len(detail), maxFailureDetail)], "")
	return []wire.Blocker{{Code: wire.CodeProbeFailed, Severity: severity, Detail: detail,
		Remedy: "repair or remove the probe, then run fleet probe MACHINE"}}
}

// FailedProbes returns the sorted names of the probes that failed in the last run.
func (k *Keeper) FailedProbes() []string {
	k.mu.Lock()
	defer k.mu.Unlock()

	names := slices.Sorted(maps.Keys(k.failures.errorByProbe))
	return slices.DeleteFunc(names, func(name string) bool { return name == allProbes })
}
