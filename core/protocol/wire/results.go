package wire

// Schemas for the output of a command that acts on several machines.
const (
	SchemaResults = "fleet.results/v1"
	SchemaSummary = "fleet.summary/v1"
)

// SchemaDone is the schema of CommandDone.
const SchemaDone = "fleet.done/v1"

// CommandDone is the output of a command that has succeeded, and has nothing else to report.
type CommandDone struct {
	Schema  string `json:"schema"`
	Command string `json:"command"` // such as "token rm"
}

// MachineRef has the two fields that are the same in every document that fleet prints about a machine. A value that
// fleet does not know is empty.
type MachineRef struct {
	MachineID   string `json:"machine_id"`   // the machine's ID; empty if fleet does not know it
	MachineName string `json:"machine_name"` // the machine's name; empty if fleet does not know it
}

// NewMachineRef returns the MachineRef of a machine.
func NewMachineRef(id, name string) MachineRef { return MachineRef{id, name} }

// Values of Result.Status. `fleet rotate` also uses the values of RotationResult.Status.
const (
	StatusDryRun   = "dry_run"   // skipped because of --dry-run
	StatusNotBegun = "not_begun" // skipped because of --max-failed or an interrupt; neither OK nor failed
	StatusWaiting  = "waiting"   // the order has not ended; neither OK nor failed, except after --detach
)

// Result is the result of a command on one of several machines. With --jsonl, each
// machine has a line.
type Result struct {
	Machine string `json:"machine"` // the machine's ID
	Name    string `json:"name"`    // the machine's name
	OK      bool   `json:"ok"`      // true if there is no error and the exit code is 0
	// ExitCode is the exit code of the remote command. If there is no remote command, it is the code that fleet
	// would exit with if this were the only machine.
	ExitCode int `json:"exit"`
	// Error is set if fleet itself failed. It is null otherwise, even if the remote command exited with a
	// nonzero status.
	Error  *CLIErrorDetail `json:"error"`
	Status string          `json:"status,omitempty"` // set if the work was skipped or has not ended, and by fleet rotate
	// Changed is set by commands that converge on a state, such as label, drain and update. It is false if the machine
	// was already in that state. It is absent if fleet cannot tell: in a dry run, after an error, and for an order.
	Changed *bool `json:"changed,omitempty"`
	// JSONDocument is what the command prints with --json for a single machine. Its "schema" says which
	// document it is. It is absent if the command has none.
	JSONDocument any `json:"document,omitempty"`
	// Changes lists the name and label changes that `fleet install --hosts` made or, in a dry run, would
	// make. A dry run of `fleet update` lists the change of the version.
	Changes []FieldChange `json:"changes,omitempty"`
	// Stdout and Stderr hold the output of the remote command for `fleet run --json`. OutputCut means that they hold
	// only its beginning.
	Stdout    Exact `json:"stdout,omitempty"`
	Stderr    Exact `json:"stderr,omitempty"`
	OutputCut bool  `json:"output_cut,omitempty"`
	// OutputMissing is set if an order has started, and fleet could not get all of its output.
	OutputMissing *MissingOutput `json:"output_missing,omitempty"`
	MachineRef
}

// FieldChange describes a change to a machine's name, to one of its labels, or to its version.
type FieldChange struct {
	Field string `json:"field"` // "name", "label.KEY", "version", "plugin.KIND-NAME" or "signers"
	From  string `json:"from"`  // the old value; empty if it was unset or the machine is unknown
	To    string `json:"to"`    // the new value; empty if it is removed
}

// Results holds all results in one document, sorted by name and then by ID.
type Results struct {
	Schema   string   `json:"schema"`
	Results  []Result `json:"results"`             // one entry for each machine, sorted by name and ID
	OK       int      `json:"ok"`                  // the number of machines that succeeded
	Failed   int      `json:"failed"`              // the number of machines that failed
	NotBegun int      `json:"not_begun,omitempty"` // the number skipped because of --max-failed or an interrupt
	Waiting  int      `json:"waiting,omitempty"`   // the number of orders that have not ended
	BatchID  string   `json:"batch,omitempty"`     // the ID of the batch, if the results are those of orders
}

// Summary follows the last Result line and gives the totals.
type Summary struct {
	Schema   string `json:"schema"`
	OK       int    `json:"ok"`                  // the number of machines that succeeded
	Failed   int    `json:"failed"`              // the number of machines that failed
	NotBegun int    `json:"not_begun,omitempty"` // the number skipped because of --max-failed or an interrupt
	Waiting  int    `json:"waiting,omitempty"`   // the orders that have not ended; their results have StatusWaiting
	BatchID  string `json:"batch,omitempty"`     // the ID of the batch, if the results are those of orders
}

// Values of OutputLine.Stream.
const (
	StreamStdout = "stdout"
	StreamStderr = "stderr"
)

// OutputLine is one --jsonl record of a remote command's output. It holds a line, including its line break, or
// part of a long line. Concatenating the records reproduces the stream exactly. Valid UTF-8 goes in Data, and
// anything else in DataB64. In strict mode, Data then has the same text with U+FFFD for the invalid bytes.
type OutputLine struct {
	Machine string `json:"machine"` // the machine's ID
	Name    string `json:"name"`    // the machine's name
	Stream  string `json:"stream"`  // the stream that the command wrote to
	// Data is a line with its line break, or a part of a long line; absent if it is not UTF-8, except in strict mode.
	Data    string `json:"data,omitempty"`
	DataB64 []byte `json:"data_b64,omitempty"` // the exact bytes; set only if they are not UTF-8
	MachineRef
}
