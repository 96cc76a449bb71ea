package wire

// Paths for fetching and rotating the material that the plane distributes (R26).
const (
	PathMaterial  = "/v1/material"  // for machines, followed by /{kind}/{version}
	PathRotations = "/v1/rotations" // for persons, followed by /{kind}
)

// Kinds of material.
// These are the values of MaterialRotation.Kind and Overview.UndoneRotations.
const (
	MaterialGate  = "gate"  // the gate token
	MaterialURL   = "url"   // the plane's URL, in a signed MaterialStatement
	MaterialTrust = "trust" // the root certificates that verify the plane, in a signed MaterialStatement
)

// SchemaMaterial is the schema of Material.
const SchemaMaterial = "fleet.material/v1"

// Material holds one version of the gate token, the plane's URL or the trust roots. Only authenticated machines
// can fetch it.
type Material struct {
	Schema  string `json:"schema"`
	Kind    string `json:"kind"`
	Version int64  `json:"version"`
	// Value is the gate token, or the JSON of a MaterialStatement. Signature is the armored
	// SSHSIG over that JSON, in NamespaceMaterial.
	Value     string `json:"value"`
	Signature string `json:"signature,omitempty"`
}

// Values of RotationRequest.Action.
const (
	RotationStart = "start" // starts a rotation, or joins a running one
	RotationAbort = "abort" // returns to the previous version
	RotationLeave = "leave" // stops waiting for the callers in RotationRequest.LeaveBehind
)

// RotationRequest is the body of POST /v1/rotations/{kind}.
type RotationRequest struct {
	Action string `json:"action"`
	// The "leave" field lists callers that the rotation should not wait for. Each entry is a machine ID or, for
	// callers that are not known machines, a request path. Once the rotation ends, these callers are refused if
	// they still use the old version.
	LeaveBehind []string `json:"leave,omitempty"`
	// Drill is used with RotationStart to rehearse a rotation. The plane distributes a temporary
	// version, and returns to the previous version after at most MaxDrillS seconds.
	Drill     bool    `json:"drill,omitempty"`
	MaxDrillS float64 `json:"drill_s,omitempty"`
	// Statement holds the new URL or root certificates, and Signature is a person's signature over it. Both are
	// required to start a URL or trust rotation. They are also required to abort one if any machine may already
	// have switched. The statement for an abort contains the previous value with a higher version number.
	Statement string `json:"statement,omitempty"`
	Signature string `json:"signature,omitempty"`
}

// Values of MaterialRotation.State.
const (
	RotationIdle    = "idle" // there has never been a rotation
	RotationRunning = "running"
	RotationDone    = "done"
	RotationAborted = "aborted"
	RotationDrilled = "drilled" // a rehearsal ended
)

// Values of MaterialRotation.Step, in this order (R26).
const (
	StepWiden  = "widen"  // the plane accepts the new version too
	StepRoll   = "roll"   // machines switch to the new version
	StepProve  = "prove"  // the plane waits until no caller uses the old version
	StepNarrow = "narrow" // the plane stops accepting the old version
)

// SchemaMaterialRotation is the schema of MaterialRotation.
const SchemaMaterialRotation = "fleet.material-rotation/v1"

// MaterialRotation describes the running or most recent rotation for one kind of material.
type MaterialRotation struct {
	Schema          string `json:"schema"`
	Kind            string `json:"kind"`               // what is rotated: the gate token, the plane's URL or its root
	State           string `json:"state"`              // the state of the running or most recent rotation
	Step            string `json:"step,omitempty"`     // the current step; empty if no rotation runs
	RollingBack     bool   `json:"back,omitempty"`     // the rotation is reverting to the previous version, after an abort or a rehearsal
	Drill           bool   `json:"drill,omitempty"`    // the rotation is a rehearsal
	Version         int64  `json:"version"`            // the version in use outside a rotation, or 0 if there is none yet
	FromVersion     int64  `json:"from,omitempty"`     // the version before the rotation
	ToVersion       int64  `json:"to,omitempty"`       // the version after the rotation
	TargetVersion   int64  `json:"target,omitempty"`   // the version that machines should have now
	RetiringVersion int64  `json:"retiring,omitempty"` // the version that the plane will stop accepting

	// This field and the next four are set only for the URL and the root certificates, which a person signs.
	NextVersion int64    `json:"next,omitempty"`       // the version that the next statement must have
	PlaneURLs   []string `json:"planes,omitempty"`     // the value of MaterialStatement.PlaneURLs that the next statement must have
	Value       string   `json:"value,omitempty"`      // the plane's URL or root certificates; during a rotation, this is still the old value
	FromValue   string   `json:"from_value,omitempty"` // the URL or root certificates before the rotation
	ToValue     string   `json:"to_value,omitempty"`   // the URL or root certificates after the rotation

	StartedBy     string `json:"by,omitempty"` // who started the rotation, as in AuditEntry.Actor
	StartedAt     *Time  `json:"started_at"`   // when the rotation started; null if there has been none
	StepStartedAt *Time  `json:"step_at"`      // when Step began; null if there has been none
	// RefusalProvedAt is when every replica had verified that it refuses the old value; null until then.
	RefusalProvedAt *Time  `json:"proved_at"`
	EndedAt         *Time  `json:"ended_at"`          // null while the rotation runs
	WaitingFor      string `json:"waiting,omitempty"` // a human-readable description of what the step is waiting for
	Problem         string `json:"problem,omitempty"` // what a person has to fix
	// RequestHost is the Host header of this request as the plane got it. It is set while a rotation of the URL waits for
	// a request to the new URL, so that a client can notice a proxy that changes the header.
	RequestHost string `json:"request_host,omitempty"`

	MachineCounts  RotationMachines    `json:"machines"`
	OldVersionUses RotationUses        `json:"uses"`
	LeaveBehind    []string            `json:"leave"`      // the callers that the rotation does not wait for
	Stragglers     []RotationStraggler `json:"stragglers"` // callers that still use the old version
	MissedDrill    []RotationStraggler `json:"missed"`     // callers that did not switch in time during a rehearsal
	Replicas       []RotationReplica   `json:"replicas"`   // the planed processes that share the store
	// OldRootTokens names the tokens whose jobs did not trust the target root at their last request. Owners see all tokens.
	OldRootTokens []string `json:"old_root_tokens,omitempty"`
}

// RotationMachines shows how many machines have switched versions. Deleted machines are excluded.
type RotationMachines struct {
	All        int `json:"all"`   // the number of machines
	Moved      int `json:"moved"` // machines whose last check-in used the target version
	LeftBehind int `json:"left"`  // machines that have not switched, but that the rotation was told not to wait for
}

// RotationUses tracks requests that still use the version being retired.
type RotationUses struct {
	Count int64 `json:"count"` // the number of requests with the old version
	// LastUsedAt is when the old version was last used, ignoring the callers in MaterialRotation.LeaveBehind; null if it
	// was not.
	LastUsedAt  *Time   `json:"last_at"`
	FlatForS    float64 `json:"flat_s"`   // seconds since LastUsedAt, or since tracking began if LastUsedAt is null
	NeededFlatS float64 `json:"needed_s"` // how many seconds the old version must go unused before the plane stops accepting it
}

// RotationStraggler is a caller that still uses the old version. Each machine gets its own entry. Unidentified
// callers are grouped by endpoint.
type RotationStraggler struct {
	Machine        string `json:"machine,omitempty"`  // the machine ID; empty if Endpoint is set
	Name           string `json:"name,omitempty"`     // the machine's name
	Presence       string `json:"presence,omitempty"` // whether the machine checks in
	LastCheckIn    *Time  `json:"last_check"`         // when the machine last checked in; null if unknown
	Endpoint       string `json:"endpoint,omitempty"` // the request path; empty if Machine is set
	Version        int64  `json:"version,omitempty"`  // the version that the caller last used, or 0 if it used none
	OldVersionUses int64  `json:"uses"`               // how often the caller used the old version
	LastUsed       *Time  `json:"last_used"`          // when the caller last used the old version; null if it has not
	LeftBehind     bool   `json:"left,omitempty"`     // the rotation was told not to wait for this caller
}

// RotationReplica is one of the planed processes that share a store.
type RotationReplica struct {
	ID               string  `json:"id"`       // the replica's ID
	AcceptedVersions []int64 `json:"versions"` // the versions that the replica accepts
	ReportedAt       Time    `json:"at"`       // when the replica last reported
}
