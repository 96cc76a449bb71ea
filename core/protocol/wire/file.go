package wire

import (
	"encoding/json"
	"unicode/utf8"
)

// PathFiles is the URL prefix for file operations. The file's path follows, escaped as a single URL segment
// so that it can contain any bytes. Relative paths and ~/ are resolved against the account's home directory.
const PathFiles = "/v1/files/"

// Schema names for the JSON documents that describe files.
const (
	SchemaFile  = "fleet.file/v1"
	SchemaFiles = "fleet.files/v1"
)

// Headers and trailers of uploads and downloads.
const (
	// HeaderSHA256 is an HTTP trailer on uploads and downloads. It holds the hex-encoded SHA-256 of the bytes
	// that were sent, which may be only part of the file. If it is missing, the transfer was cut short.
	HeaderSHA256 = "Fleet-Sha256"
	// HeaderFile describes the downloaded file. Its value is a FileInfo as query-escaped JSON.
	HeaderFile = "Fleet-File"
	// HeaderFileState is an HTTP trailer on downloads. Its value is CodeChanged if the file changed while the
	// agent was reading it, and FileUnchanged otherwise.
	HeaderFileState = "Fleet-File-State"
	FileUnchanged   = "as-it-was"
)

// Values of FileInfo.Type.
const (
	FileRegular   = "file"
	FileDirectory = "directory"
	FileSymlink   = "symlink"
	FileFIFO      = "fifo"
	FileSocket    = "socket"
	FileDevice    = "device"
)

// Values that select how an upload treats an existing file.
const (
	ConflictReplace   = "replace"
	ConflictMergeJSON = "merge-json" // merges the top-level members of the two JSON objects; uploaded members win
	ConflictFail      = "fail"
	ConflictInPlace   = "in-place" // writes into the file, which is not atomic; older agents refuse it
)

// Error codes for file operations.
const (
	CodeNotAFile     = "not_a_file" // a directory, device, FIFO or socket
	CodeNotADir      = "not_a_directory"
	CodeExists       = "exists"
	CodeNotEmpty     = "not_empty"
	CodePrecondition = "precondition" // the file is not the version that the client expects
	CodeChanged      = "changed"      // the file changed while the agent read it
	CodeDiskFull     = "disk_full"
	CodeDamaged      = "damaged" // the received bytes do not match the checksum that was sent
	CodeBadRange     = "bad_range"
	CodeNotJSON      = "not_json"
)

// Bytes is a file name or path, which can contain any bytes. In JSON it is a string,
// or {"b64": "…"} if it is not UTF-8.
type Bytes string

// MarshalJSON implements json.Marshaler.
func (b Bytes) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(b)) {
		return json.Marshal(string(b))
	}
	return json.Marshal(struct {
		B64 []byte `json:"b64"`
	}{[]byte(b)})
}

// UnmarshalJSON implements json.Unmarshaler.
func (b *Bytes) UnmarshalJSON(data []byte) error {
	var s string
	if err := json.Unmarshal(data, &s); err == nil {
		*b = Bytes(s)
		return nil
	}

	var o struct {
		B64 []byte `json:"b64"`
	}
	if err := json.Unmarshal(data, &o); err != nil {
		return err
	}

	*b = Bytes(o.B64)
	return nil
}

// FileInfo describes a file. For a symbolic link, it describes the link itself,
// unless the request asked for the link's target.
type FileInfo struct {
	Schema string `json:"schema,omitempty"`
	Name   Bytes  `json:"name"`           // the last element of the path
	Path   Bytes  `json:"path,omitempty"` // the absolute path; omitted in directory listings
	Type   string `json:"type"`           // the type of the file
	Size   int64  `json:"size"`           // in bytes
	Mode   string `json:"mode"`           // free-form octal, with setuid, setgid and sticky: 0644, 4755
	UID    int    `json:"uid"`            // the numeric ID of the file's owner
	GID    int    `json:"gid"`            // the numeric ID of the file's group
	// User and Group are the names that correspond to UID and GID. They are omitted if the lookup fails.
	User  string `json:"user,omitempty"`
	Group string `json:"group,omitempty"`
	// ModifiedAt has millisecond resolution. To detect changes reliably, compare ETag instead.
	ModifiedAt Time   `json:"modified_at"`
	LinkTarget Bytes  `json:"target,omitempty"` // the target of a symbolic link
	ETag       string `json:"etag"`
}

// DirListingLine is one line of a streamed directory listing. The last line sets the "end" or "error" field. If no
// such line arrives, the listing was cut short.
type DirListingLine struct {
	File  *FileInfo    `json:"file,omitempty"`
	End   bool         `json:"end,omitempty"`
	Error *ErrorDetail `json:"error,omitempty"`
}

// DirListing is the listing of a directory that `fleet file ls --json` prints.
type DirListing struct {
	Schema  string     `json:"schema"`
	Machine string     `json:"machine"` // the machine's ID
	Path    Bytes      `json:"path"`    // the path of the directory
	Files   []FileInfo `json:"files"`   // the directory's entries
}
