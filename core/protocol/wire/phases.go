package wire

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Limits of OrderPhases.
const (
	DefaultVerifyTimeout = 5 * time.Minute
	DefaultSoak          = 15 * time.Second // see OrderPhases.SoakDuration
	MaxPhaseTime         = 24 * time.Hour   // of WithinS and of SoakS
)

// OrderPhases says how a machine proves that an order's command has worked, and how it takes the command back. After
// the command, the machine must always reach the plane again. Package agentd/orderrun describes the sequence.
type OrderPhases struct {
	Verify *OrderScript `json:"verify,omitempty"`
	Undo   *OrderScript `json:"undo,omitempty"`
	// WithinS is how many seconds the machine has to reach the plane and to pass Verify.
	WithinS int64 `json:"within_s"`
	SoakS   int64 `json:"soak_s,omitempty"` // how many seconds Verify must then keep passing; 0 chooses the default
	Reboot  bool  `json:"reboot,omitempty"` // reboot after the command, and after Undo; requires Order.Alone
}

// OrderScript is a script that runs like Order.Script. It gets the arguments of Order.Script, and none if the order
// has a command instead.
type OrderScript struct {
	Name    Exact  `json:"name"`
	Content []byte `json:"content"`
}

// Phases of a running order, in the sequence in which they can occur. An order never returns to an earlier phase.
// These are the values of OrderRecord.Phase.
const (
	PhaseDownload   = "download" // the files of the order arrive; nothing has been changed
	PhaseScript     = "script"
	PhaseReboot     = "reboot"
	PhaseVerify     = "verify"
	PhaseSoak       = "soak"
	PhaseUndo       = "undo"
	PhaseUndoReboot = "undo_reboot"
	PhaseUndoVerify = "undo_verify"
)

// PhaseRank returns the position of a phase in their sequence, from 1 on. It returns 0 for any other text.
func PhaseRank(phase string) int {
	all := []string{PhaseDownload, PhaseScript, PhaseReboot, PhaseVerify, PhaseSoak, PhaseUndo, PhaseUndoReboot, PhaseUndoVerify}
	return slices.Index(all, phase) + 1
}

// Codes of an order with phases that is done and has failed. Its exit code is never 0.
const (
	OrderUndone     = "undone"      // the undo has succeeded, and the machine has passed the verification after it
	OrderUndoFailed = "undo_failed" // the undo or the verification after it has failed
	OrderUnverified = "unverified"  // the order has no undo, so the change stays
)

// OrderCannotReboot is the code with which a machine refuses OrderPhases.Reboot, because the agent's account is
// neither root nor allowed to reboot with sudo -n.
const OrderCannotReboot = "cannot_reboot"

// WarningDepotUnreachable is the OrderRecord.Warning of a verified change after which the depot does not answer the machine.
const WarningDepotUnreachable = "depot_unreachable"

// WarningCheckNotKept is the OrderRecord.Warning of a version whose --verify script passes only with the order's files.
const WarningCheckNotKept = "check_not_kept"

// OrderFetchFailed means that a machine could not pack all files of --fetch. It is the code of an order that only fetches,
// which has then failed. After a command that has succeeded, it is the OrderRecord.Warning.
const OrderFetchFailed = "fetch_failed"

// Values of OrderRecord.VerifyFailureCause.
const (
	CauseNoPlane      = "plane_lost" // the machine has not reached the plane in time
	CauseVerifyFailed = "verify_failed"
	CauseBootLoop     = "boot_loop"
)

// PathOrderReach makes an agent try the plane from a new process, and then report the phases of its orders. It is a POST
// to the agent's socket, with an optional ReachabilityRequest. The answer is an AgentStatus if the server has answered.
const PathOrderReach = "/v1/orders/reach"

// ReachabilityRequest names a depot to try instead of the plane. An older agent ignores it.
type ReachabilityRequest struct {
	DepotURL string `json:"depot,omitempty"` // the URL
	DepotPin string `json:"pin,omitempty"`
}

// HasUndoOrReboot reports whether the order has an undo or a reboot. The damage of such a change often shows only some
// seconds later.
func (p *OrderPhases) HasUndoOrReboot() bool { return p.Undo != nil || p.Reboot }

// SoakDuration returns the length of the soak. The machine applies the default, so stored orders and releases get it too.
func (p *OrderPhases) SoakDuration() time.Duration {
	if p.SoakS == 0 && p.HasUndoOrReboot() {
		return DefaultSoak
	}
	return time.Duration(p.SoakS) * time.Second
}

var errOrderPhaseTime = fmt.Errorf("the verification time must be at least 1 second, and neither it nor the soak time may exceed %d hours",
	int(MaxPhaseTime.Hours()))

// Scripts returns the scripts that p has. p may be nil.
func (p *OrderPhases) Scripts() []*OrderScript {
	if p == nil {
		return nil
	}
	return slices.DeleteFunc([]*OrderScript{p.Verify, p.Undo}, func(s *OrderScript) bool { return s == nil })
}

// ScriptBytes returns the size of the scripts in bytes. p may be nil.
func (p *OrderPhases) ScriptBytes() (n int) {
	for _, s := range p.Scripts() {
		n += len(s.Content)
	}
	return n
}

// check returns an error unless p is nil or valid.
func (p *OrderPhases) check(alone bool) error {
	const most = int64(MaxPhaseTime / time.Second)
	malformed := func(s *OrderScript) bool {
		return s.Name == "" || strings.ContainsRune(string(s.Name), 0) || len(s.Content) == 0
	}

	switch {
	case p == nil:
		return nil
	case p.WithinS < 1 || p.WithinS > most || p.SoakS < 0 || p.SoakS > most:
		return errOrderPhaseTime
	case p.Reboot && !alone, slices.ContainsFunc(p.Scripts(), malformed):
		return errOrder
	}

	return nil
}
