package follow

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// barWidth is the length of the progress bar, in characters.
const barWidth = 12

// showStatus updates the status line. "counts" is as for statusLine.
func (r *watchRun) showStatus(counts map[string]int) {
	elapsed := time.Since(r.startedAt)
	if r.Report.PrefixesLines() || len(r.targets) != 1 {
		r.Report.SetProgress(statusLine(r.Report.Counts(), counts, elapsed))
		return
	}

	only := r.targets[0]
	doing := describeActivity(only.Order)
	if only.agentReportedStart && only.Order.State == wire.OrderWaiting && only.Order.DownloadProgress == nil { // the plane hears of the start later
		doing = "running"
	}
	if !only.resultReported {
		r.Report.SetProgress(fmt.Sprintf("[%v] %s: %s", elapsed.Truncate(time.Second), r.Report.MachineLabel(only.Machine), doing))
	}
}

// statusLine returns the line that a terminal shows below the output of a rollout. "counts" counts the orders without a
// result by their activity.
func statusLine(sum wire.Summary, counts map[string]int, elapsed time.Duration) string {
	ended := sum.OK + sum.Failed + sum.NotBegun
	total := ended
	var parts []string
	if sum.Failed > 0 {
		parts = append(parts, fmt.Sprintf("%d failed", sum.Failed))
	}

	for _, doing := range slices.Sorted(maps.Keys(counts)) {
		total += counts[doing]
		parts = append(parts, fmt.Sprintf("%d %s", counts[doing], doing))
	}

	bar := strings.Repeat("#", barWidth*ended/max(total, 1))
	return fmt.Sprintf("[%-*s] %d/%d  %v  %s", barWidth, bar, ended, total, elapsed.Truncate(time.Second), strings.Join(parts, ", "))
}

// phaseActivities has the word for each phase but the script.
var phaseActivities = map[string]string{
	wire.PhaseReboot: "rebooting", wire.PhaseVerify: "verifying", wire.PhaseSoak: "soaking", wire.PhaseUndo: "undoing",
	wire.PhaseUndoReboot: "undoing", wire.PhaseUndoVerify: "undoing", wire.PhaseDownload: "downloading",
}

func describeActivity(o wire.OrderRecord) string {
	switch {
	case o.DownloadProgress != nil:
		return "downloading"
	case o.State == wire.OrderWaiting:
		return "waiting"
	}
	return cmp.Or(phaseActivities[o.Phase], "running")
}

// routineNote matches the lines with which agents of every version announce the phases of a change that goes well. The status line
// shows the same.
var routineNote = regexp.MustCompile(
	`^agentd: (verifying the change|the change is verified|soaking for \w+|waiting for the reboot|the machine has booted)\n$`)
