package wire

// General error codes. More specific codes are declared next to the document that they concern. A code never
// changes, but its message can.
const (
	CodeUnauthorized  = "unauthorized" // 401; the response never reveals why authentication failed
	CodeBehind        = "behind"       // 409; the credential is an old generation
	CodeRevoked       = "revoked"      // 410; the credential's machine was deleted
	CodeBusy          = "busy"         // 503 or 429, with Retry-After
	CodeBadRequest    = "bad_request"
	CodeTooLarge      = "too_large"
	CodeNotFound      = "not_found"
	CodeForbidden     = "forbidden" // the caller is known, but not allowed to do this
	CodeConflict      = "conflict"
	CodeDeferred      = "deferred"   // sessions must end first
	CodeDeleted       = "deleted"    // the machine was deleted
	CodeNameTaken     = "name_taken" // 409; another machine has the name
	CodeInternal      = "internal"
	CodeLoginRequired = "login_required"
)

// Error is the body of every HTTP refusal: {"error":{…}}.
type Error struct {
	Error ErrorDetail `json:"error"`
}

// ErrorDetail says why a request was refused.
type ErrorDetail struct {
	Code           string   `json:"code"`              // the error's code, which fleet help code explains
	Message        string   `json:"message,omitempty"` // the error's text, which can change between versions
	Hint           string   `json:"hint,omitempty"`    // what a person can do about it
	Machine        string   `json:"machine,omitempty"` // the ID of the credential's machine; set only for CodeRevoked and CodeBehind
	DeletedMachine *Deleted `json:"deleted,omitempty"` // set only for CodeDeleted
	// The "want" field is set only for CodeNotFound, when a machine requests a version of a material that is
	// unavailable. It names the version to fetch instead.
	WantMaterialVersions map[string]int64 `json:"want,omitempty"`
}

// SchemaError is the schema of CLIError.
const SchemaError = "fleet.error/v1"

// CLIError is what a program with --json or --jsonl writes to standard error if it
// fails.
type CLIError struct {
	Schema string         `json:"schema"`
	Error  CLIErrorDetail `json:"error"` // why the command failed
}

// CLIErrorDetail describes an error. It contains the exit code, because a shell hides the exit
// codes of all programs in a pipeline except the last.
type CLIErrorDetail struct {
	Code     string `json:"code"`           // the error's code, which fleet help code explains
	Message  string `json:"message"`        // the error's text, which can change between versions
	Hint     string `json:"hint,omitempty"` // what to do about the error
	ExitCode int    `json:"exit"`           // the exit code for this error; see fleet help exit-codes
}

// SchemaNote is the schema of Note.
const SchemaNote = "fleet.note/v1"

// Note is a warning or a remark that fleet writes to standard error with --json or --jsonl.
type Note struct {
	Schema  string `json:"schema"`
	Message string `json:"message"` // the text of the note, which can change between versions
	// MachineID and MachineName are set if the note comes from the work on one of several machines.
	MachineID   string `json:"machine_id,omitempty"`
	MachineName string `json:"machine_name,omitempty"`
}
