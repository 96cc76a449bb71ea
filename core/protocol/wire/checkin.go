package wire

import (
	"errors"
	"strconv"
	"strings"
	"time"
)

const (
	PathCheckIn = "/v1/check"

	HeaderCheckIn = "Fleet-Check"  // contains a CheckHeader
	HeaderGate    = "X-Fleet-Gate" // contains the gate token
)

// MaxCheckBody limits the body of a check-in, in bytes.
const MaxCheckBody = 64 << 10

// MaxCheckInInterval is the longest check-in interval that a machine accepts from the plane (R9).
const MaxCheckInInterval = time.Hour

// MaxAnswerBytes limits every answer that a machine reads from the plane, in bytes.
const MaxAnswerBytes = 256 << 10

// CheckHeader is the content of the Fleet-Check header. It holds the values that differ on every check-in. The
// body then usually stays the same, and the plane can skip decoding it.
type CheckHeader struct {
	Instance      string    // identifies one run of agentd: 1 to 32 characters of [a-z0-9]
	Seq           uint64    // the number of this check-in since agentd started, from 1
	LastMark      string    // the last CheckAnswer.Mark that the machine received, if any (R28)
	Clock         time.Time // the machine's wall clock when it sent the check-in
	SupportsShort bool      // the machine knows the short form (see ShortCheck)
}

// String returns the header's value.
func (m CheckHeader) String() string {
	var b strings.Builder
	b.Grow(96)
	b.WriteString("instance=")
	b.WriteString(m.Instance)
	b.WriteString("; seq=")
	b.WriteString(strconv.FormatUint(m.Seq, 10))
	if m.LastMark != "" {
		b.WriteString("; mark=")
		b.WriteString(m.LastMark)
	}

	b.WriteString("; clock=")
	b.WriteString(m.Clock.UTC().Format(time.RFC3339Nano))
	if m.SupportsShort {
		b.WriteString("; short=1")
	}

	return b.String()
}

var errCheckHeader = errors.New("malformed Fleet-Check header")

// ParseCheckHeader parses a Fleet-Check header. It skips unknown fields, so that
// a newer agent can add one.
func ParseCheckHeader(s string) (CheckHeader, error) {
	var m CheckHeader
	if len(s) > 512 {
		return m, errCheckHeader
	}

	for s != "" {
		var field string
		field, s, _ = strings.Cut(s, ";")
		k, v, ok := strings.Cut(strings.TrimSpace(field), "=")
		if !ok {
			return m, errCheckHeader
		}

		var err error
		switch k {
		case "instance":
			if !isLowerAlnum(v, 32) {
				return m, errCheckHeader
			}
			m.Instance = v
		case "seq":
			m.Seq, err = strconv.ParseUint(v, 10, 64)
		case "mark":
			if !isLowerAlnum(v, 32) {
				return m, errCheckHeader
			}
			m.LastMark = v
		case "clock":
			m.Clock, err = time.Parse(time.RFC3339Nano, v)
		case "short":
			m.SupportsShort = v == "1"
		}
		if err != nil {
			return m, errCheckHeader
		}
	}

	if m.Instance == "" || m.Seq == 0 {
		return m, errCheckHeader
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

// Values of Lifecycle.State.
const (
	ReportedRunning  = "running"
	ReportedStopping = "stopping" // sent in the last check-in before agentd exits
)

// Values of Lifecycle.Reason: why agentd stops (R11).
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
	Boots          int64           `json:"boots,omitempty"` // how many boots the data directory has recorded, with this one; 0 if it could not record this one
	Name           string          `json:"name,omitempty"`  // the host name: a suggestion for the display name (R14)
	Version        string          `json:"version,omitempty"`
	OS             string          `json:"os,omitempty"`              // as in GOOS
	Arch           string          `json:"arch,omitempty"`            // as in GOARCH
	Scope          string          `json:"scope,omitempty"`           // user | system
	ServiceManager string          `json:"service_manager,omitempty"` // a plugin's name, such as systemd
	CheckURL       string          `json:"check_url,omitempty"`       // the URL that this check-in is sent to (the plane's main or mutual TLS address)
	Lifecycle      Lifecycle       `json:"lifecycle"`
	Readiness      *CheckReadiness `json:"readiness"` // before the first probe run: null, or only agentd's own blockers (R15)
	// The "own" field is set only before the first probe run, when Readiness is incomplete. It lists the code of
	// every blocker that agentd itself has raised since it started, such as "draining". Readiness then holds the
	// blockers that still apply, or is null if none do. The plane updates only the blockers whose codes are in "own",
	// and keeps its other stored blockers (R15).
	OwnBlockerCodes []string         `json:"own,omitempty"`
	EchoedRequests  Requests         `json:"echo,omitzero"`  // acknowledges the plane's requests that the machine has completed
	HaveMaterial    map[string]int64 `json:"have,omitempty"` // the material versions in use on the machine, by kind
	// Signers holds the sorted fingerprints of the keys that may sign orders for this machine, of all kinds.
	Signers []string `json:"signers,omitempty"`
	// SignerKinds is omitted only by older agents.
	SignerKinds *SignerKinds `json:"signer_kinds,omitempty"`
	Capacity    *Capacity    `json:"capacity,omitempty"` // omitted until the first measurement
	// Answers is the AgentFeatures of the agent's version.
	Answers []string `json:"answers,omitempty"`
	// Proxy is true if the machine reaches the plane through a proxy. The proxy's address is never sent
	// (R18).
	Proxy bool `json:"proxy,omitempty"`
	// Facts is what the machine says about itself (see FactKernel). It is omitted until agentd has collected
	// them, and the plane then keeps the facts that it has.
	Facts map[string]string `json:"facts,omitempty"`
	// Releases has the machine's current versions, sorted by name. It omits removed releases.
	Releases []MachineRelease `json:"releases,omitempty"`
	// FormerReleases has the versions that the device forgot when it got a new ID, until it installs those releases again (R51).
	// Only their marks are set.
	FormerReleases []MachineRelease `json:"former_releases,omitempty"`
	// FormerID is the device's previous machine ID. It is set only with FormerReleases.
	FormerID string `json:"former_id,omitempty"`
	// Plugins has the plugins of vendors that the running agent has, sorted by name.
	Plugins []MachinePlugin `json:"plugins,omitempty"`
}

// Capacity describes a machine's resources and load. Values are rounded, so that an idle machine sends the
// same body with every check-in.
type Capacity struct {
	CPUs        int     `json:"cpus"`
	Load        float64 `json:"load"`              // the five-minute load average
	MemoryBytes int64   `json:"memory_free_bytes"` // memory that new processes can use
	DiskBytes   int64   `json:"disk_free_bytes"`   // free space for the data directory
	Sessions    int     `json:"sessions"`          // running sessions, excluding orders
	Orders      int     `json:"orders"`            // running orders
}

// Lifecycle is the state of agentd, as agentd itself reports it.
type Lifecycle struct {
	State  string  `json:"state"`  // ReportedRunning or ReportedStopping
	Reason *string `json:"reason"` // null unless the state is ReportedStopping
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
	Logs   *time.Time `json:"logs,omitempty"`   // asks for the last lines of agentd's log
	Rotate *time.Time `json:"rotate,omitempty"` // rotate the credential
	// RotateKind is the kind of credential that the machine should have after the rotation:
	// KindBearer or KindMTLS. If empty, the kind stays the same.
	RotateKind string     `json:"rotate_kind,omitempty"`
	LogLines   int        `json:"log_lines,omitempty"` // the number of log lines requested; 0 means DefaultLogLines
	Probe      *time.Time `json:"probe,omitempty"`     // asks the machine to run its probes
}

// CheckAnswer is the plane's response to POST /v1/check.
type CheckAnswer struct {
	Machine       string           `json:"machine"`
	Generation    int64            `json:"generation"`               // the credential generation that authenticated this check-in
	IntervalS     float64          `json:"interval_s"`               // the interval at which the machine should send check-ins; at most MaxCheckInInterval
	MinGapS       float64          `json:"min_gap_s"`                // the minimum time between two check-ins
	TestFloorS    float64          `json:"test_floor_s,omitempty"`   // in test labs only: allows less than 10 seconds between check-ins
	Mark          string           `json:"mark"`                     // the machine echoes this value in its next CheckHeader.LastMark
	PlaneTime     time.Time        `json:"plane_time"`               // the plane's clock
	Requests      Requests         `json:"requests,omitzero"`        // the requests that the machine has yet to answer
	WantMaterial  map[string]int64 `json:"want,omitempty"`           // the material versions that the machine should fetch, by kind
	OrdersWaiting bool             `json:"orders_waiting,omitempty"` // tells the machine to try to claim a waiting order
	DiskForgot    bool             `json:"disk_forgot,omitempty"`    // this boot and the one before it have reported the same CheckBody.Boots; not repeated in every answer
	SupportsShort bool             `json:"short,omitempty"`          // the plane knows the short form; set only if the check-in said that the machine does
}
