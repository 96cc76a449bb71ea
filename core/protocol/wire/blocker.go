package wire

// Severities of a blocker. Only SeverityBlock keeps a machine from accepting work.
const (
	SeverityBlock = "block"
	SeverityWarn  = "warn"
)

// Codes of the warnings that need a person's attention.
const (
	CodeVersionFailed = "version_failed" // the machine has returned to the previous version of its agent
	CodeHealthFailing = "health_failing" // one of the machine's own health checks fails
	CodeDepotBlocked  = "depot_blocked"  // the machine checks in, but cannot reach the depot
	CodeClockFarOff   = "clock_far_off"  // the machine's clock is more than ten minutes off
)

// Codes of the blockers that a logout or a reboot makes serious. CodeNotAtBoot is also the code with which a machine
// refuses OrderPhases.Reboot.
const (
	CodeLingerDisabled = "linger_disabled"
	CodeLoginBound     = "login_bound_service"
	CodeNotAtBoot      = "not_at_boot"
)

// CodeServiceOutdated is the warning of a machine whose service files are not those of its version.
const CodeServiceOutdated = "service_outdated"

// CodeDiskForgets is the warning of a machine whose data directory loses its changes at each boot, and the code of
// every refusal for that reason.
const CodeDiskForgets = "disk_forgets"

// Limits on the blockers in one check-in, so that they fit into MaxCheckInBodyBytes. Both the machine and the plane
// enforce them.
const (
	MaxBlockers = 64
	// MaxBlockerText is the maximum length of Blocker.Detail and Blocker.Remedy. Machines measure it in bytes
	// and the plane in characters, so the plane's limit is never the stricter one.
	MaxBlockerText = 400
)

// Blocker is one reason why a machine cannot accept work (R30).
type Blocker struct {
	Code     string `json:"code"`     // such as disk_floor
	Severity string `json:"severity"` // SeverityBlock or SeverityWarn; empty means SeverityBlock
	Detail   string `json:"detail"`   // a human-readable description of the problem
	Remedy   string `json:"remedy"`   // what a person can do about it
	// Since is when the blocker appeared. It is null in a check-in and in the output of
	// agentd-probes, because the plane and agentd each record this time themselves.
	Since *Time `json:"since"`
}

// FindBlocker returns the first blocker with this code, or nil.
func FindBlocker(all []Blocker, code string) *Blocker {
	for i := range all {
		if all[i].Code == code {
			return &all[i]
		}
	}
	return nil
}

// Blocks reports whether b keeps the machine from accepting work.
func (b Blocker) Blocks() bool { return b.Severity != SeverityWarn }

// DedupKey returns what stays the same while a blocker lasts. All health checks share a code, and differ in their details.
func (b Blocker) DedupKey() string {
	if b.Code == CodeHealthFailing {
		return b.Code + " " + b.Detail
	}
	return b.Code
}
