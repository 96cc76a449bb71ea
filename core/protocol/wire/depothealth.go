package wire

// DepotWarnPercent is the percentage of the depot, or of one key's share of it, from which it needs attention.
const DepotWarnPercent = 75

// DepotSpace is the response of a healthy depot to GET /healthz.
type DepotSpace struct {
	UsedPercent int `json:"used_percent"` // how much of the depot's limit is used, in percent
	// LowOnDisk means that the disk is nearly full, even if the depot stores little.
	LowOnDisk   bool `json:"low_on_disk,omitempty"`
	LowOnInodes bool `json:"low_on_inodes,omitempty"` // true if the disk will soon refuse new files
}

// IsNearlyFull reports whether the space needs attention.
func (s DepotSpace) IsNearlyFull() bool {
	return s.UsedPercent >= DepotWarnPercent || s.LowOnDisk || s.LowOnInodes
}

// DepotHealth is what a plane knows about the depot on its own host.
type DepotHealth struct {
	// Failure is absent unless the depot has failed for a minute. The other fields then have the last known values.
	Failure string `json:"failure,omitempty"`
	DepotSpace
}

// Values of DepotHealth.Failure.
const (
	DepotStopped      = "stopped"      // it does not run, although its unit is enabled
	DepotUnresponsive = "unresponsive" // it hangs, or reports that it cannot work
)

// IsDown is false for nil.
func (h *DepotHealth) IsDown() bool { return h != nil && h.Failure != "" }
