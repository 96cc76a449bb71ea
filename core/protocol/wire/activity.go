package wire

// PathActivity returns the agent's activity record as JSON lines, each an Activity. The parameter "since" is a time in RFC 3339.
const PathActivity = "/v1/activity"

// The schemas of fleet sessions --since.
const (
	SchemaActivity   = "fleet.activity/v1"
	SchemaActivities = "fleet.activities/v1"
)

// The limits of the activity record, in bytes.
const (
	MaxActivityRecordBytes = 16 << 20
	MaxActivityLineBytes   = 32 << 10
)

// ClaimedPersonEnvVar tells agentd login the name that the client claims. A released agentd would refuse a flag.
const ClaimedPersonEnvVar = "FLEET_CLAIMED_PERSON"

// Values of Actor.NameSource.
const (
	SourceSudo      = "sudo"      // the name is the account that has called sudo
	SourceSignature = "signature" // the name is the one that the machine's signers have for the key
	SourceClaimed   = "claimed"   // only the client says so
	SourceUnknown   = "unknown"
)

// Actor is the person who has done something on a machine.
type Actor struct {
	Name           string `json:"name,omitempty"` // the user's name; absent if unknown
	NameSource     string `json:"source"`         // how the machine learned the name
	KeyFingerprint string `json:"key,omitempty"`  // the fingerprint, with SourceSignature
}

// Values of Activity.Kind.
const (
	ActivitySession = "session"
	ActivityOrder   = "order"
	ActivityRelay   = "meeting"
	ActivityAttach  = "attach" // to another person's session
	ActivitySignal  = "signal"
	ActivityCopy    = "copy"
	ActivityFile    = "file"
	ActivityForward = "forward"
	ActivitySigners = "signers"
	ActivityAgent   = "agent" // a stop or a start
)

// Activity says who has done what. In the agent's record, a line without a kind has the end of the activity with its ID.
type Activity struct {
	Schema          string   `json:"schema,omitempty"`
	SessionOrCopyID string   `json:"id,omitempty"`   // of the session or copy
	Kind            string   `json:"kind,omitempty"` // what was done
	StartedAt       Time     `json:"at,omitzero"`    // when the activity started
	By              Actor    `json:"by,omitzero"`
	OrderID         string   `json:"order,omitempty"`    // the ID of the order that caused the activity
	Argv            []string `json:"argv,omitempty"`     // a command, or an operation with its target
	ArgvCut         bool     `json:"argv_cut,omitempty"` // true if Argv is truncated
	EndedAt         Time     `json:"ended_at,omitzero"`  // when the activity ended; absent if no end is recorded
	// Result is one of "ok", "failed" and "gone", or a reason as in Session.CutOffReason. It is absent if no end is recorded.
	Result   string `json:"result,omitempty"`
	ExitCode *int   `json:"exit,omitempty"` // the command's exit code; absent if none is recorded
	// WrittenFiles has the paths that a copy has written. MoreFilesCount counts those that did not fit into the record.
	WrittenFiles   []string `json:"files,omitempty"`
	MoreFilesCount int      `json:"more_files,omitempty"`
}

// Activities is the output of fleet sessions --since, oldest first.
type Activities struct {
	Schema string `json:"schema"`
	// RecordBeginsAt is the time of the record's oldest entry. The machine knows nothing about earlier times.
	RecordBeginsAt Time       `json:"begins_at,omitzero"`
	Activities     []Activity `json:"activities"` // the activities, oldest first
}
