package wire

import "slices"

// PathMachines lists machines (GET) and admits one (POST). Each machine is at PathMachines/{id}, with the
// subpaths /rename, /labels, /requests, /log and /transfer.
const PathMachines = "/v1/machines"

// Schema names for the JSON documents that describe machines.
const (
	SchemaMachine     = "fleet.machine/v1"
	SchemaMachines    = "fleet.machines/v1"
	SchemaMachineLeft = "fleet.machine-left/v1"
	SchemaDeleted     = "fleet.deleted/v1"
)

// Values of Machine.Presence. They depend only on the age of the last check-in (R9).
const (
	Present = "present"
	Absent  = "absent"
	Never   = "never" // the machine has never sent a check-in
)

// Values of MachineLifecycle.State (R12).
const (
	LifecycleRunning = "running"
	LifecycleStopped = "stopped" // agentd announced a stop in its last check-in
	LifecycleUnknown = "unknown" // the machine stopped sending check-ins without announcing a stop
	LifecycleNever   = "never"   // the machine has never sent a check-in
)

// Values of MachineReadiness.State.
const (
	Ready            = "ready"
	Blocked          = "blocked" // at least one blocker has SeverityBlock
	ReadinessUnknown = "unknown" // agentd has not reported any probe results since it started
)

// Machine is what the plane knows about one machine. Presence, lifecycle and
// readiness are three separate facts. They are never combined into one.
type Machine struct {
	Schema string            `json:"schema,omitempty"`
	ID     string            `json:"id"`     // the machine's ID, which never changes
	Name   string            `json:"name"`   // the display name
	Owner  string            `json:"owner"`  // a person's name
	Labels map[string]string `json:"labels"` // the labels that users have set, by key
	// Presence is "present" if the machine checks in on time, "absent" if its check-in is overdue, and "never" before its
	// first one.
	Presence      string            `json:"presence"`
	LastCheck     *Time             `json:"last_check"`       // when the machine last checked in; null before the first check-in
	LastCheckAgeS *float64          `json:"last_check_age_s"` // measured by the plane's clock; null before the first check-in
	IntervalS     float64           `json:"interval_s"`       // the interval at which the machine sends check-ins
	Lifecycle     MachineLifecycle  `json:"lifecycle"`
	Readiness     MachineReadiness  `json:"readiness"`
	Accepting     bool              `json:"accepting"` // present, running, ready, and not suspected to be a clone
	Credential    MachineCredential `json:"credential"`
	Agent         MachineAgent      `json:"agent"`
	// Admission is set only while a machine that was admitted in advance has not joined.
	Admission *MachineAdmission `json:"admission,omitempty"`
	// SealedAudienceKey is the machine's encryption key, protected from the plane; only in the response to GET
	// /v1/machines/{id}.
	SealedAudienceKey []byte            `json:"sealed_address,omitempty"`
	Orders            MachineOrders     `json:"orders"`
	Requests          MachineRequests   `json:"requests"`
	CloneSuspected    bool              `json:"clone_suspected"`    // two machines seem to share this identity (R28)
	Capacity          *Capacity         `json:"capacity,omitempty"` // omitted if the last check-in did not report it
	Facts             map[string]string `json:"facts,omitempty"`    // what the machine said about itself; nobody has verified it (R44)
	Releases          []MachineRelease  `json:"releases,omitempty"` // the versions that the machine says it has, sorted by name
	Replaced          *Replacement      `json:"replaced,omitempty"` // absent unless another machine has replaced this one
}

// Replacement is what the plane records when a machine gets the label replaced-by. Older planes record nothing.
type Replacement struct {
	SuccessorID  string            `json:"by,omitempty"`     // empty unless exactly one other machine had the name in the label
	FormerLabels map[string]string `json:"labels,omitempty"` // the machine's labels until then
	// At is when the machine got the label. It is absent if the plane did not record that.
	At Time `json:"at,omitzero"`
}

// MachineLifecycle describes agentd on the machine. The plane derives State from the machine's last
// report, and from whether the machine still sends check-ins.
type MachineLifecycle struct {
	State         string  `json:"state"`  // whether agentd runs; unknown means that it went silent without announcing a stop
	LastSaidState *string `json:"said"`   // the state that agentd last reported (ReportedRunning or ReportedStopping); null before the first check-in
	Reason        *string `json:"reason"` // why agentd stopped; null if it has not stopped or gave no reason
	Since         *Time   `json:"since"`  // when the machine entered its current State; null if unknown
}

// MachineReadiness holds the blockers that the machine reported last.
type MachineReadiness struct {
	State    string    `json:"state"`    // whether a blocker keeps the machine from accepting work
	Blockers []Blocker `json:"blockers"` // the problems and warnings that the machine last reported
	At       *Time     `json:"at"`       // when the machine reported its readiness; null if it never has
}

// FailsHealthCheck reports whether one of the machine's own checks fails, which blocks no work.
func (r MachineReadiness) FailsHealthCheck() bool {
	return slices.ContainsFunc(r.Blockers, func(b Blocker) bool { return b.Code == CodeHealthFailing })
}

// MachineCredential describes the machine's credential. It contains no secret and
// no digest.
type MachineCredential struct {
	Kind         string `json:"kind"`         // KindBearer or KindMTLS
	Generation   int64  `json:"generation"`   // the current generation
	NextPending  bool   `json:"next_pending"` // the next generation is stored, but the machine has not used it yet
	IssuedAt     *Time  `json:"issued_at"`    // when the current generation was issued; null if unknown
	ExpiresAt    *Time  `json:"expires_at"`   // when the certificate expires; null with KindBearer
	NextStagedAt *Time  `json:"staged_at"`    // when the next generation was stored; null unless it is pending
	// BehindAt is when the plane last saw an outdated generation of the credential. This happens if the machine was
	// restored from a backup or cloned. The value is kept in memory only, so a plane restart resets it. It is null if the
	// plane has seen none.
	BehindAt *Time `json:"behind_at"`
	// BarredAt is when someone last presented the machine's bearer token even though the machine uses a certificate. The
	// token may have been stolen. The plane forgets this time when it restarts. It is null if nobody has.
	BarredAt *Time `json:"barred_at"`
}

// MachineAgent holds the facts that the machine reports about its agent.
type MachineAgent struct {
	Version        string `json:"version"`         // the agent's version; empty before the first check-in
	OS             string `json:"os"`              // as in GOOS
	Arch           string `json:"arch"`            // as in GOARCH
	Scope          string `json:"scope"`           // user | system
	ServiceManager string `json:"service_manager"` // a plugin's name, such as systemd
	// CheckURL is the URL that the machine sends check-ins to: the plane's main or mutual TLS address.
	CheckURL       string   `json:"check_url,omitempty"`
	FeatureAnswers []string `json:"answers,omitempty"` // what the agent can do; see AgentFeatures
	Proxy          bool     `json:"proxy,omitempty"`   // the machine reaches the plane through a proxy
	// VendorPlugins has the plugins of vendors. Only an agent with FeaturePlugins reports them.
	VendorPlugins []MachinePlugin `json:"plugins,omitempty"`
	Level         Level           `json:"level,omitempty"` // the agent's protocol level, which grows with new features
}

// IsTooOld reports whether the agent has checked in, and is too old (see Level.IsTooOld).
func (a *MachineAgent) IsTooOld() bool { return a.Version != "" && a.Level.IsTooOld() }

// MachineOrders counts the machine's orders by state.
type MachineOrders struct {
	Waiting int `json:"waiting"` // the number of orders that the machine has not claimed
	Running int `json:"running"` // orders that are claimed but not yet finished
}

// MachineRequests holds the time at which each unanswered request was made. A field is null if no such
// request is pending.
type MachineRequests struct {
	Logs   *Time `json:"logs"`   // when its log was requested; null if no request is pending
	Rotate *Time `json:"rotate"` // when a rotation was requested; null if no request is pending
	// RotateToKind is the credential kind that the pending rotation switches to. It is omitted if the kind does
	// not change.
	RotateToKind     *string `json:"rotate_kind,omitempty"`
	ProbeRequestedAt *Time   `json:"probe,omitempty"` // when a probe was requested; absent if no request is pending
}

// Machines answers GET /v1/machines.
type Machines struct {
	Schema    string `json:"schema"`
	PlaneTime Time   `json:"plane_time"` // the plane's clock
	// GateRefused is set while the plane refuses requests because of a wrong gate token. Machines
	// that send a wrong gate token look absent.
	GateRefused *GateRefused `json:"gate_refused,omitempty"`
	// The "more" field is the number of machines that match MachineFilter.MatchNameOrID but are not listed, because a search
	// returns at most 100.
	MoreMatches int `json:"more,omitempty"`
	// SimilarNames suggests names if no machine matches MachineFilter.MatchNameOrID; see SimilarNames.
	SimilarNames []string `json:"similar,omitempty"`
	// NameRetired means that MachineFilter.MatchNameOrID is the name of a deleted or renamed machine, and so was not tried
	// as a prefix.
	NameRetired bool `json:"retired,omitempty"`
	// Paged means that Machines is one page of the list, sorted by name and ID.
	Paged bool `json:"paged,omitempty"`
	// RenamedAfter is the value to pass as the "renamed_after" query parameter for the next page. That page then ends with the
	// machines that a rename has moved to earlier pages meanwhile. The client must drop those that it already has.
	RenamedAfter uint64    `json:"renamed_after,omitempty"`
	Machines     []Machine `json:"machines"` // the selected machines
	// Next is the value to pass as the "after" query parameter for the next page. It is empty on the last
	// page.
	Next string `json:"next,omitempty"`
}

// GateRefused counts the requests that the plane refused because they lacked a valid gate token.
type GateRefused struct {
	Requests int64 `json:"requests"` // the number of refused requests
	Since    Time  `json:"since"`    // when the plane began to count them
}

// MachineFilter selects machines in GET /v1/machines. A machine must match every non-empty field. Each query
// parameter is the field's name in lower case, except for "agent_version".
//
// By default, the answer lists all selected machines, sorted by ID. With the "limit" parameter (1 to
// MaxPageSize), it is one page, sorted by name and ID. Pass Machines.Next as "after" to get the next page.
type MachineFilter struct {
	MatchNameOrID string `json:"Match"`        // an ID or name; treated as a prefix if nothing matches exactly
	LabelSelector string `json:"Selector"`     // conditions on labels, in the format of SplitLabelSets
	Presence      string `json:"Presence"`     // one of the constants Present, Absent and Never
	Lifecycle     string `json:"Lifecycle"`    // a value of MachineLifecycle.State
	Blocker       string `json:"Blocker"`      // the code of a blocker; selects the machines that have this blocker
	AgentVersion  string `json:"AgentVersion"` // a version of agentd; selects the machines that run it
	// Older planes reject the parameters for the fields below, and also "limit". The client then filters the list
	// itself.
	Owner     string `json:"Owner"`     // a person's name
	Readiness string `json:"Readiness"` // a value of MachineReadiness.State
	Accepting *bool  `json:"Accepting"` // the value of Machine.Accepting
	// FactConditions holds conditions in the format of ParseFactConditions. It is no query parameter: the client applies it.
	FactConditions string `json:"Facts"`
	// ReleaseConditions does the same for releases, in the format of ParseReleaseConditions.
	ReleaseConditions string `json:"Releases"`
	// Names, if set, selects only these machines, and ExceptNames leaves machines out. Both hold names, IDs and patterns,
	// separated by spaces. The client applies them.
	Names       string `json:"Names"`
	ExceptNames string `json:"Except"`
}

// RenameRequest is the body of POST /v1/machines/{id}/rename.
type RenameRequest struct {
	Name string `json:"name"`
}

// LabelRequest is the body of POST /v1/machines/{id}/labels.
type LabelRequest struct {
	Set        map[string]string `json:"set,omitempty"`
	RemoveKeys []string          `json:"remove,omitempty"` // the keys of the labels to remove
}

// TransferRequest is the body of POST /v1/machines/{id}/transfer.
type TransferRequest struct {
	ToOwner string `json:"to"` // the new owner's name
	// The plane cancels the machine's waiting orders unless KeepWaitingOrders is true.
	KeepWaitingOrders bool `json:"keep_orders,omitempty"`
}

// AskRequest is the body of POST /v1/machines/{id}/requests. With it, a person asks a machine to
// rotate its credential, to send its log or to run its probes. The machine gets the request in the
// answer to its next check-in.
type AskRequest struct {
	Kind string `json:"kind"` // one of the Request constants
	// LogLines is the number of log lines to request, at most MaxLogLines. 0 means DefaultLogLines. It applies
	// only if Kind is "logs".
	LogLines int `json:"lines,omitempty"`
	// RotateOlderThanS is used only if Kind is "rotate". A machine gets the request only if its
	// credential is at least this old, in seconds.
	RotateOlderThanS float64 `json:"older_than_s,omitempty"`
	// CredentialKind is used only if Kind is "rotate". It is the kind of credential that the
	// machine should have after the rotation. If empty, the kind stays the same.
	CredentialKind string `json:"credential_kind,omitempty"`
}

// DeleteAnswer answers DELETE /v1/machines/{id}.
type DeleteAnswer struct {
	Machine string `json:"machine"`
	Name    string `json:"name"`
	At      Time   `json:"at"`
}

// PathDeletions deletes up to MaxDeletions machines (POST). An older plane answers with CodeNotFound.
const (
	PathDeletions = "/v1/deletions"
	MaxDeletions  = 256
)

// DeletionsRequest is the body of POST /v1/deletions.
type DeletionsRequest struct {
	MachineIDs []string `json:"machines"` // the IDs of the machines to delete
}

// Deletions answers a DeletionsRequest. It lists only the machines that were deleted. To find out why a
// machine is not listed, send DELETE /v1/machines/{id}.
type Deletions struct {
	Deleted []DeleteAnswer `json:"deleted"`
}

// Deleted describes a machine that was deleted.
type Deleted struct {
	Machine string `json:"machine"`        // the machine's ID
	Name    string `json:"name,omitempty"` // the machine's name
	At      Time   `json:"at"`             // when the machine was deleted
	By      string `json:"by"`             // who deleted it, as in AuditEntry.Actor
	// CredentialLastPresented is when the plane last saw the machine's credential, even after the deletion; null if
	// unknown.
	CredentialLastPresented *Time `json:"last_presented"`
}

// DeletedMachine is the output of `fleet show` for a deleted machine.
type DeletedMachine struct {
	Schema string `json:"schema"`
	State  string `json:"state"` // one of "deleted"
	Deleted
}

// MachineLeftEvent is the event that `fleet ls --watch` prints when a machine is deleted or no longer matches the
// filter.
type MachineLeftEvent struct {
	Schema string `json:"schema"`
	ID     string `json:"id"`   // the machine's ID
	Name   string `json:"name"` // the machine's name
}
