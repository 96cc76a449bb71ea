package wire

// Paths for fetching and rotating the material that the plane distributes (R26).
const (
	PathMaterial  = "/v1/material"  // for machines, followed by /{kind}/{version}
	PathRotations = "/v1/rotations" // for persons, followed by /{kind}
)

// Kinds of material.
const (
	MaterialGate  = "gate"  // the gate token
	MaterialURL   = "url"   // the plane's URL, in a signed Statement
	MaterialTrust = "trust" // the root certificates that verify the plane, in a signed Statement
)

// SchemaMaterial is the schema of Material.
const SchemaMaterial = "fleet.material/v1"

// Material is one version of one kind of material. Only a machine with a working
// credential gets it.
type Material struct {
	Schema  string `json:"schema"`
	Kind    string `json:"kind"`
	Version int64  `json:"version"`
	// Value is the gate token, or the JSON of a Statement. Signature is the armored
	// SSHSIG over that JSON, in NamespaceMaterial.
	Value     string `json:"value"`
	Signature string `json:"signature,omitempty"`
}

// Values of RotationRequest.Action.
const (
	RotationStart = "start" // starts a rotation, or joins a running one
	RotationAbort = "abort" // returns to the previous version
	RotationLeave = "leave" // stops waiting for the callers in RotationRequest.Leave
)

// RotationRequest is the body of POST /v1/rotations/{kind}.
type RotationRequest struct {
	Action string `json:"action"`
	// Leave lists the callers that the rotation does not wait for: machines by their ID, and other
	// callers by the path that they call. After the rotation, the plane refuses a listed caller
	// that still uses the old version.
	Leave []string `json:"leave,omitempty"`
	// Drill is used with RotationStart to rehearse a rotation. The plane distributes a temporary
	// version, and returns to the previous version after at most DrillS seconds.
	Drill  bool    `json:"drill,omitempty"`
	DrillS float64 `json:"drill_s,omitempty"`
	// Statement holds the new URL or root certificates, and Signature is a person's signature over it. Both
	// are required to rotate these two kinds of material. An abort also needs both fields if any machine may
	// already have the new value. In that case, the statement restores the previous value under a higher
	// version.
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

// MaterialRotation describes the current rotation of one kind of material. If none
// runs, it describes the last one.
type MaterialRotation struct {
	Schema   string `json:"schema"`
	Kind     string `json:"kind"`
	State    string `json:"state"`
	Step     string `json:"step,omitempty"`     // the current step; empty if no rotation runs
	Back     bool   `json:"back,omitempty"`     // the rotation is returning to the From version, after an abort or a rehearsal
	Drill    bool   `json:"drill,omitempty"`    // the rotation is a rehearsal
	Version  int64  `json:"version"`            // the version in use outside a rotation, or 0 if there is none yet
	From     int64  `json:"from,omitempty"`     // the version before the rotation
	To       int64  `json:"to,omitempty"`       // the version after the rotation
	Target   int64  `json:"target,omitempty"`   // the version that machines should have now
	Retiring int64  `json:"retiring,omitempty"` // the version that the plane will stop accepting

	// The following fields are set only for the URL and the root certificates, which a person
	// signs.
	Next      int64    `json:"next,omitempty"`       // the version that the next Statement must have
	Planes    []string `json:"planes,omitempty"`     // the value of Statement.Planes that the next Statement must have
	Value     string   `json:"value,omitempty"`      // the URL or root certificates that the plane itself uses; a rotation changes them last
	FromValue string   `json:"from_value,omitempty"` // the URL or root certificates before the rotation
	ToValue   string   `json:"to_value,omitempty"`   // the URL or root certificates after the rotation

	By        string `json:"by,omitempty"` // who started the rotation, as in AuditEntry.Actor
	StartedAt *Time  `json:"started_at"`
	StepAt    *Time  `json:"step_at"`           // when Step began
	ProvedAt  *Time  `json:"proved_at"`         // when every replica had verified that it refuses the old value
	EndedAt   *Time  `json:"ended_at"`          // null while the rotation runs
	Waiting   string `json:"waiting,omitempty"` // a human-readable description of what the step is waiting for
	Problem   string `json:"problem,omitempty"` // what a person has to fix

	Machines   RotationMachines    `json:"machines"`
	Uses       RotationUses        `json:"uses"`
	Leave      []string            `json:"leave"`      // the callers that the rotation does not wait for, as in RotationRequest
	Stragglers []RotationStraggler `json:"stragglers"` // callers that still use the old version
	Missed     []RotationStraggler `json:"missed"`     // callers that did not switch in time during a rehearsal
	Replicas   []RotationReplica   `json:"replicas"`
}

// RotationMachines shows how many machines have switched versions. Deleted machines are excluded.
type RotationMachines struct {
	All   int `json:"all"`
	Moved int `json:"moved"` // machines whose last check used the version Target
	Left  int `json:"left"`  // machines that do not use Target yet, but are listed in Leave
}

// RotationUses counts the uses of the old version.
type RotationUses struct {
	Count   int64   `json:"count"`
	LastAt  *Time   `json:"last_at"`  // when a caller that is not listed in Leave last used the old version
	FlatS   float64 `json:"flat_s"`   // the time since LastAt or, if that is null, since the plane started to count
	NeededS float64 `json:"needed_s"` // StepNarrow begins when FlatS has reached this time
}

// RotationStraggler is a caller that still uses the old version. It is either a machine, or all
// unknown callers of one endpoint together.
type RotationStraggler struct {
	Machine   string `json:"machine,omitempty"` // the machine ID; empty if Endpoint is set
	Name      string `json:"name,omitempty"`
	Presence  string `json:"presence,omitempty"`
	LastCheck *Time  `json:"last_check"`
	Endpoint  string `json:"endpoint,omitempty"` // the request path; empty if Machine is set
	Version   int64  `json:"version,omitempty"`  // the version that the caller last used, or 0 if it used none
	Uses      int64  `json:"uses"`               // how often the caller used the old version
	LastUsed  *Time  `json:"last_used"`
	Left      bool   `json:"left,omitempty"` // the caller is listed in Leave, so the rotation does not wait for it
}

// RotationReplica is one of the planed processes that share a store.
type RotationReplica struct {
	ID       string  `json:"id"`
	Versions []int64 `json:"versions"` // the versions that the replica accepts
	At       Time    `json:"at"`       // when the replica last reported
}
