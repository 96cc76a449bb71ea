package wire

import (
	"errors"
	"strconv"
	"strings"
	"time"
)

const (
	PathCheckIn = "/v1/check"

	HeaderCheckIn = "Fleet-Check"  // contains a CheckInHeader
	HeaderGate    = "X-Fleet-Gate" // contains the gate token
)

// MaxCheckInBodyBytes limits the body of a check-in, in bytes.
const MaxCheckInBodyBytes = 64 << 10

// MaxCheckInInterval is the longest check-in interval that a machine accepts from the plane (R9).
const MaxCheckInInterval = time.Hour

// MaxAnswerBytes limits every answer that a machine reads from the plane, in bytes.
const MaxAnswerBytes = 256 << 10

// CheckInHeader is the content of the Fleet-Check header. It holds the values that differ on every check-in. The
// body then usually stays the same, and the plane can skip decoding it.
type CheckInHeader struct {
	AgentRunID        string    // identifies one run of agentd: 1 to 32 characters of [a-z0-9]
	Seq               uint64    // the number of this check-in since agentd started, from 1
	LastMark          string    // the last CheckAnswer.EchoMark that the machine received, if any (R28)
	MachineTime       time.Time // the machine's wall clock when it sent the check-in
	SupportsShortForm bool      // the machine knows the short form (see ShortCheckIn)
}

// String returns the header's value.
func (h CheckInHeader) String() string {
	var b strings.Builder
	b.Grow(96)
	b.WriteString("instance=")
	b.WriteString(h.AgentRunID)
	b.WriteString("; seq=")
	b.WriteString(strconv.FormatUint(h.Seq, 10))
	if h.LastMark != "" {
		b.WriteString("; mark=")
		b.WriteString(h.LastMark)
	}

	b.WriteString("; clock=")
	b.WriteString(h.MachineTime.UTC().Format(time.RFC3339Nano))
	if h.SupportsShortForm {
		b.WriteString("; short=1")
	}

	return b.String()
}

var errCheckInHeader = errors.New("malformed Fleet-Check header")

// ParseCheckInHeader parses a Fleet-Check header. It skips unknown fields, so that
// a newer agent can add one.
func ParseCheckInHeader(s string) (CheckInHeader, error) {
	var m CheckInHeader
	if len(s) > 512 {
		return m, errCheckInHeader
	}

	for s != "" {
		var field string
		field, s, _ = strings.Cut(s, ";")
		k, v, ok := strings.Cut(strings.TrimSpace(field), "=")
		if !ok {
			return m, errCheckInHeader
		}

		var err error
		switch k {
		case "instance":
			if !isLowerAlnum(v, 32) {
				return m, errCheckInHeader
			}
			m.AgentRunID = v
		case "seq":
			m.Seq, err = strconv.ParseUint(v, 10, 64)
		case "mark":
			if !isLowerAlnum(v, 32) {
				return m, errCheckInHeader
			}
			m.LastMark = v
		case "clock":
			m.MachineTime, err = time.Parse(time.RFC3339Nano, v)
		case "short":
			m.SupportsShortForm = v == "1"
		}
		if err != nil {
			return m, errCheckInHeader
		}
	}

	if m.AgentRunID == "" || m.Seq == 0 {
		return m, errCheckInHeader
	}

	return m, nil
}

func isLowerAlnum(s string, max int) bool {
	if len(s) == 0 || len(s) > max {
		return false
	}
	for i := 0; i < len(s); i++ {
		if c := s[i]; !((c >= 'a' && c <= 'z') || (c >= '0' && c <= '9')) {
			return false
		}
	}
	return true
}

// Values of Lifecycle.State and MachineLifecycle.LastSaidState.
const (
	ReportedRunning  = "running"
	ReportedStopping = "stopping" // sent in the last check-in before agentd exits
)

// Values of Lifecycle.StopReason and MachineLifecycle.Reason: why agentd stops (R11).
const (
	ReasonPerson    = "person"    // a person stopped the agent
	ReasonUpdate    = "update"    // an update or a rollback starts another version
	ReasonRestart   = "restart"   // the same version starts again
	ReasonHandoff   = "handoff"   // agentd restarts into a different version, for example after a failed update
	ReasonSignal    = "signal"    // a shutdown, a logout or another process ended the agent
	ReasonReboot    = "reboot"    // the machine reboots; older agents and planes say ReasonSignal instead
	ReasonUninstall = "uninstall" // agentd uninstall removes the agent; an older plane stores ReasonSignal instead
	ReasonRevoked   = "revoked"   // the plane reported that the machine was deleted
)

// CheckBody is the body of POST /v1/check. It is informational: the plane never uses it to authenticate or
// authorize the caller (R13).
type CheckBody struct {
	BootID         string          `json:"boot,omitempty"`  // differs after each boot; empty if the machine cannot tell
	BootCount      int64           `json:"boots,omitempty"` // how many boots the data directory has recorded, with this one; 0 if it could not record this one
	HostName       string          `json:"name,omitempty"`  // the host name: a suggestion for the display name (R14)
	AgentVersion   string          `json:"version,omitempty"`
	OS             string          `json:"os,omitempty"`              // as in GOOS
	Arch           string          `json:"arch,omitempty"`            // as in GOARCH
	InstallScope   string          `json:"scope,omitempty"`           // user | system
	ServiceManager string          `json:"service_manager,omitempty"` // a plugin's name, such as systemd
	CheckInURL     string          `json:"check_url,omitempty"`       // the URL that this check-in is sent to (the plane's main or mutual TLS address)
	Lifecycle      Lifecycle       `json:"lifecycle"`
	Readiness      *CheckReadiness `json:"readiness"` // before the first probe run: null, or only agentd's own blockers (R15)
	// The "own" field is set only before the first probe run, when Readiness is incomplete. It lists the code of
	// every blocker that agentd itself has raised since it started, such as "draining". Readiness then holds the
	// blockers that still apply, or is null if none do. The plane updates only the blockers whose codes are in "own",
	// and keeps its other stored blockers (R15).
	AgentOwnBlockerCodes []string         `json:"own,omitempty"`
	EchoedRequests       Requests         `json:"echo,omitzero"`  // acknowledges the plane's requests that the machine has completed
	HaveMaterialVersions map[string]int64 `json:"have,omitempty"` // the material versions in use on the machine, by kind
	// SignerFingerprints holds the sorted fingerprints of the keys that may sign orders for this machine, of all kinds.
	SignerFingerprints []string `json:"signers,omitempty"`
	// SignerKinds is omitted only by older agents.
	SignerKinds *SignerKinds `json:"signer_kinds,omitempty"`
	Capacity    *Capacity    `json:"capacity,omitempty"` // omitted until the first measurement
	Level       Level        `json:"level,omitempty"`
	// FeatureAnswers is the AgentFeatures of the agent's version.
	FeatureAnswers []string `json:"answers,omitempty"`
	// UsesProxy is true if the machine reaches the plane through a proxy. The proxy's address is never sent
	// (R18).
	UsesProxy bool `json:"proxy,omitempty"`
	// Facts is what the machine says about itself (see FactKernel). It is omitted until agentd has collected
	// them, and the plane then keeps the facts that it has.
	Facts map[string]string `json:"facts,omitempty"`
	// Releases has the machine's current versions, sorted by name. It omits removed releases.
	Releases []MachineRelease `json:"releases,omitempty"`
	// FormerReleases has the versions that the device forgot when it got a new ID, until it installs those releases again (R51).
	// Only their marks are set.
	FormerReleases []MachineRelease `json:"former_releases,omitempty"`
	// FormerMachineID is the device's previous machine ID. It is set only with FormerReleases.
	FormerMachineID string `json:"former_id,omitempty"`
	// VendorPlugins has the plugins of vendors that the running agent has, sorted by name.
	VendorPlugins []MachinePlugin `json:"plugins,omitempty"`
}

// Capacity describes a machine's resources and load. Values are rounded, so that an idle machine sends the
// same body with every check-in.
type Capacity struct {
	CPUs        int     `json:"cpus"`              // the number of logical processors
	Load        float64 `json:"load"`              // the five-minute load average
	MemoryBytes int64   `json:"memory_free_bytes"` // memory that new processes can use
	DiskBytes   int64   `json:"disk_free_bytes"`   // free space for the data directory
	Sessions    int     `json:"sessions"`          // running sessions, excluding orders
	Orders      int     `json:"orders"`            // running orders
}

// Lifecycle is the state of agentd, as agentd itself reports it.
type Lifecycle struct {
	State      string  `json:"state"`  // ReportedRunning or ReportedStopping
	StopReason *string `json:"reason"` // null unless the state is ReportedStopping
}

// CheckReadiness is the complete list of a machine's current blockers.
type CheckReadiness struct {
	Blockers []Blocker `json:"blockers"`
}

// Kinds of requests to a machine, as in AskRequest.Kind.
const (
	RequestLogs   = "logs"
	RequestProbe  = "probe"
	RequestRotate = "rotate"
)

// Requests holds the plane's requests to a machine. Each request is identified by the time it was made, and is
// omitted if none is pending. The machine acknowledges a completed request by sending that time back (R16).
type Requests struct {
	LogsRequestedAt   *time.Time `json:"logs,omitempty"`   // asks for the last lines of agentd's log
	RotateRequestedAt *time.Time `json:"rotate,omitempty"` // rotate the credential
	// RotateToKind is the kind of credential that the machine should have after the rotation:
	// KindBearer or KindMTLS. If empty, the kind stays the same.
	RotateToKind     string     `json:"rotate_kind,omitempty"`
	LogLines         int        `json:"log_lines,omitempty"` // the number of log lines requested; 0 means DefaultLogLines
	ProbeRequestedAt *time.Time `json:"probe,omitempty"`     // asks the machine to run its probes
}

// CheckAnswer is the plane's response to POST /v1/check.
type CheckAnswer struct {
	MachineID            string `json:"machine"`
	CredentialGeneration int64  `json:"generation"` // the credential generation that authenticated this check-in
	// IntervalS is the interval at which the machine should send check-ins. It is at most MaxCheckInInterval.
	IntervalS            float64          `json:"interval_s"`
	MinGapS              float64          `json:"min_gap_s"`                // the minimum time between two check-ins
	TestIntervalFloorS   float64          `json:"test_floor_s,omitempty"`   // in test labs only: allows less than 10 seconds between check-ins
	EchoMark             string           `json:"mark"`                     // the machine echoes this value in its next CheckInHeader.LastMark
	PlaneTime            time.Time        `json:"plane_time"`               // the plane's clock
	Requests             Requests         `json:"requests,omitzero"`        // the requests that the machine has yet to answer
	WantMaterialVersions map[string]int64 `json:"want,omitempty"`           // the material versions that the machine should fetch, by kind
	OrdersWaiting        bool             `json:"orders_waiting,omitempty"` // tells the machine to try to claim a waiting order
	// DiskForgotBoot is true if this boot and the one before it reported the same CheckBody.BootCount. It is not
	// repeated in every answer.
	DiskForgotBoot bool `json:"disk_forgot,omitempty"`
	// SupportsShortForm is true if the plane knows the short form. It is set only if the check-in said that the machine does.
	SupportsShortForm bool `json:"short,omitempty"`
}
