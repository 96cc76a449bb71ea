package wire

const (
	// PathTree starts the agent's part of a copy. The client sends a TreeRequest with POST. After
	// the HTTP Upgrade, both sides speak the UpgradeTree protocol, which package core/protocol/filecopy implements.
	PathTree    = "/v1/tree"
	UpgradeTree = "fleet-tree/1"
)

// Values of TreeRequest.Op.
const (
	TreeSend    = "send"
	TreeReceive = "receive"
	// TreeReceiveInPlace is like TreeReceive, but writes into existing files.
	TreeReceiveInPlace = "receive-in-place"
	// TreeGrouped copies the sources in TreeRequest.SourceGroup.
	TreeGrouped = "group"
	// TreeSendInTurn is TreeSend for TreeGroup.Op.
	TreeSendInTurn = "send-in-turn"
	// TreeCheckpoint ends the current attempt to receive a group, and asks how far it got. See HeaderTreeCheckpoint.
	TreeCheckpoint = "checkpoint"
)

// Values of HeaderTreeAs, in which a receiving agent reports where it writes the files. On a retry, the
// client sends the value back in TreeRequest.PlaceAs. Otherwise the agent could nest the copy inside the directory
// that the first attempt created.
const (
	TreeInside   = "inside" // the copy is in the directory Path and has the source's name
	TreeNamed    = "named"  // the copy is created at Path itself
	HeaderTreeAs = "Fleet-Tree-As"
)

// TreeSumXXH64 names XXH64 checksums. Each is sent as eight big-endian bytes, followed
// by 24 zero bytes.
const TreeSumXXH64 = "xxh64"

// An agent sets these headers to "1" in its response.
const (
	HeaderTreeCompress = "Fleet-Tree-Compress" // it accepts TreeRequest.Compress
	HeaderTreeExists   = "Fleet-Tree-Exists"   // the destination exists, so there may be files to skip
)

// HeaderTreeLookahead is the agent's counterpart of TreeRequest.LookaheadDirs.
const HeaderTreeLookahead = "Fleet-Tree-Lookahead"

// HeaderTreeCheckpoint holds an encoded filecopy.Checkpoint. It is absent if the agent has none.
const HeaderTreeCheckpoint = "Fleet-Tree-Checkpoint"

// TreeRequest asks an agent to send or receive its part of a copy.
type TreeRequest struct {
	Op     string `json:"op"`
	CopyID string `json:"id"` // the copy's ID: 32 hexadecimal digits that the client chooses
	Path   Bytes  `json:"path,omitempty"`
	// SourceBaseName is the source's base name. It is used when copying into an existing directory.
	SourceBaseName Bytes `json:"base,omitempty"`
	// The "from" field is set in the TreeReceive request of a machine-to-machine copy. It holds the ID of the
	// matching send request. If both requests go to the same agent, the agent uses it to detect an attempt to
	// copy a directory into itself.
	FromCopyID string `json:"from,omitempty"`
	// The "as" field is empty on the first attempt. On a retry, it repeats HeaderTreeAs from the agent's first
	// answer, so that the files go to the same place.
	PlaceAs   string `json:"as,omitempty"`
	Recursive bool   `json:"recursive,omitempty"` // copies directories too
	// Resume is true if an earlier attempt left this copy unfinished. Files that have arrived are then skipped by their
	// checksums.
	Resume bool `json:"resume,omitempty"`
	// SkipExisting leaves out files that the destination already has. Compress lets both sides compress with Zstandard.
	// It takes effect only if the agent confirms it with HeaderTreeCompress.
	SkipExisting bool `json:"skip,omitempty"`
	Compress     bool `json:"compress,omitempty"`
	// SkipAnyModTime asks a receiving agent to extend SkipExisting to files whose modification time differs.
	SkipAnyModTime bool `json:"skip_any_time,omitempty"`
	// LookaheadDirs is how many directories the client can keep open, so that the sender can ask about their files early.
	LookaheadDirs int `json:"lookahead,omitempty"`
	// AllowPacing lets the copy yield to other commands on its connection.
	// YieldFromStart says that it does so from the start.
	AllowPacing    bool `json:"pace,omitempty"`
	YieldFromStart bool `json:"yield,omitempty"`
	// AllowRevisedFileInfo lets the sender announce a file again if it changes before its turn. It is required.
	AllowRevisedFileInfo bool `json:"revise,omitempty"`
	// ApplyUmask makes a receiving agent restrict the modes of new entries by the login's umask, or by their directory's default ACL.
	ApplyUmask bool `json:"apply_umask,omitempty"`
	// SumAlgorithm must be TreeSumXXH64.
	SumAlgorithm string `json:"sum,omitempty"`
	// Exclude is only for a sending agent.
	Exclude Excludes `json:"exclude,omitempty"`
	// SourceGroup is required by TreeGrouped.
	SourceGroup *TreeGroup `json:"group,omitempty"`
}

// MaxTreeMembers limits TreeGroup.Members.
const MaxTreeMembers = 4096

// TreeGroup lists several sources that one copy puts into an existing directory.
type TreeGroup struct {
	Op      string       `json:"op"` // TreeSend, TreeSendInTurn, TreeReceive or TreeReceiveInPlace
	Members []TreeMember `json:"members"`
}

// TreeMember is one source of a TreeGroup.
type TreeMember struct {
	DestName   Bytes `json:"name"`           // in the destination directory
	SourcePath Bytes `json:"path,omitempty"` // only for the sender
}

// IsCopyID reports whether s has the form of a copy's ID.
func IsCopyID(s string) bool {
	if len(s) != 32 {
		return false
	}
	for _, c := range []byte(s) {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return true
}

// SchemaCopy is the schema of CopyResult.
const SchemaCopy = "fleet.copy/v1"

// CopyProblem describes why a file or directory was not copied.
type CopyProblem struct {
	Path    Bytes  `json:"path"`    // the path on the computer where the problem occurred
	Code    string `json:"code"`    // the error's code, which fleet help code explains
	Message string `json:"message"` // the error's text, which can change between versions
}

// CopyResult is the result of fleet cp.
type CopyResult struct {
	Schema              string        `json:"schema"`
	FirstSource         Bytes         `json:"source"`            // the first argument of fleet cp, as the person typed it
	Sources             []Bytes       `json:"sources,omitempty"` // all sources, if there are several
	Destination         Bytes         `json:"destination"`       // the last argument of fleet cp, as the person typed it
	Files               int64         `json:"files"`             // the number of regular files copied
	Directories         int64         `json:"directories"`       // the number of directories copied
	Symlinks            int64         `json:"symlinks"`          // the number of symbolic links copied
	Bytes               int64         `json:"bytes"`             // the size of all copied files
	KeptFromResumeBytes int64         `json:"kept_bytes"`        // the part of Bytes that an interrupted attempt had already copied
	Failed              int64         `json:"failed"`            // the number of files and directories that were not copied
	Problems            []CopyProblem `json:"problems"`          // up to 1000 of the files and directories that were not copied
	ElapsedS            float64       `json:"elapsed_s"`         // the duration of the copy in seconds
}
