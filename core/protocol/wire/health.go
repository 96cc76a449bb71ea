package wire

import (
	"fmt"
	"strings"
	"time"
)

// PathHealthChecks returns HealthChecks (GET). The agent serves it on both sockets.
const PathHealthChecks = "/v1/health-checks"

// SchemaHealthChecks is the schema of HealthChecks.
const SchemaHealthChecks = "fleet.health-checks/v1"

// HealthChecks has the last results of a machine's own health checks. The plane never gets it.
type HealthChecks struct {
	Schema string        `json:"schema"`
	Dir    string        `json:"dir"`    // the value of $FLEET_CHECKS
	Checks []HealthCheck `json:"checks"` // sorted by name
}

// HealthCheck is the last result of one file.
type HealthCheck struct {
	Name string `json:"name"` // the check's name
	// State is the result; ok, warning, critical and unknown stand for the exit codes 0 to 3.
	State               string `json:"state"`
	NoExitCodeReason    string `json:"reason,omitempty"` // why the file has no exit code of a Nagios plugin
	ConsecutiveFailures int    `json:"failures"`         // how many runs in a row were not HealthOK
	LastRunAt           *Time  `json:"at"`               // null if the file has not run since agentd started
	Output              string `json:"output"`           // the beginning of standard output and standard error
}

// Values of HealthCheck.State. The first four stand for the exit codes 0 to 3.
const (
	HealthOK       = "ok"
	HealthWarning  = "warning"
	HealthCritical = "critical"
	HealthUnknown  = "unknown"
	HealthPending  = "pending" // it has not run yet
	HealthStopped  = "stopped" // the key that wrote the check of a release has ended
	HealthSkipped  = "skipped" // the file is no check
)

// StatusLines returns the state of each check for people, followed by its output. The caller must escape control characters.
func (h *HealthChecks) StatusLines(now time.Time) (lines []string) {
	for _, check := range h.Checks {
		words := check.Name + ": " + check.State
		if check.State == HealthUnknown { // the name of Nagios for every other failure, such as exit code 3 of systemctl is-active
			words = check.Name + ": failed"
		}
		if check.LastRunAt != nil {
			words += fmt.Sprintf(" %v ago", max(0, now.Sub(check.LastRunAt.Time)).Round(time.Second))
		}
		if check.ConsecutiveFailures > 1 {
			words += fmt.Sprintf(", %d failures in a row", check.ConsecutiveFailures)
		}

		if check.NoExitCodeReason != "" {
			words += " (" + check.NoExitCodeReason + ")"
		}

		lines = append(lines, words)
		for line := range strings.Lines(check.Output) {
			lines = append(lines, "  "+strings.TrimRight(line, "\r\n"))
		}
	}

	return lines
}
