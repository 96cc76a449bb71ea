package wire

// Severities of a blocker. Only SeverityBlock keeps a machine from accepting work.
const (
	SeverityBlock = "block"
	SeverityWarn  = "warn"
)

// Limits on the blockers in one check, so that they fit into MaxCheckBody. Machines send no more
// than this, and the plane stores no more than this.
const (
	MaxBlockers = 64
	// MaxBlockerText limits Detail and Remedy. A machine counts bytes, and the plane counts
	// characters. A text never has more characters than bytes, so the plane accepts every text
	// that a machine sends.
	MaxBlockerText = 400
)

// Blocker is one reason why a machine cannot accept work (R30).
type Blocker struct {
	Code     string `json:"code"`     // such as disk_floor
	Severity string `json:"severity"` // SeverityBlock or SeverityWarn; empty means SeverityBlock
	Detail   string `json:"detail"`   // a human-readable description of the problem
	Remedy   string `json:"remedy"`   // what a person can do about it
	// Since is when the blocker appeared. It is null in a check and in the output of
	// agentd-probes, because the plane and agentd each record this time themselves.
	Since *Time `json:"since"`
}

// Blocks reports whether b keeps the machine from accepting work.
func (b Blocker) Blocks() bool { return b.Severity != SeverityWarn }
