package wire

import (
	"errors"
	"fmt"
	"strings"
)

// PathWorkspaces lists the workspaces of the agent's account (GET) and creates one (POST). The
// path of one workspace is PathWorkspaces + "/" + its name. GET describes the workspace, and
// DELETE removes it. The agent answers after all clones and scripts have finished.
const PathWorkspaces = "/v1/workspaces"

// Paths below that of one workspace. Older agents have neither.
const (
	PathWorkspaceCleanup = "/cleanup" // POST RemoveWorkspaceRequest: runs the cleanup script, deletes nothing, and returns the Workspace
	PathWorkspaceUnsaved = "/unsaved" // GET: WorkspaceUnsaved
)

// HeaderPrepareOutput is set on a session request to stream the output of the workspace's prepare script. The agent
// then sends interim responses (status 102), each with a base64-encoded chunk of output in this header. The
// first response is sent immediately and carries no output. Older agents ignore the header.
const HeaderPrepareOutput = "Fleet-Prepare"

// Schema names for the JSON documents that describe workspaces.
const (
	SchemaWorkspace  = "fleet.workspace/v1"
	SchemaWorkspaces = "fleet.workspaces/v1"
)

// Error codes for workspace operations.
const (
	CodeWorkspaceBusy   = "workspace_busy"   // a session runs in the workspace
	CodeWorkspaceFailed = "workspace_failed" // a checkout or the prepare script failed
	CodeToolMissing     = "tool_missing"     // a program that the workspace needs is not installed
)

// WorkspaceRequest is the body of POST /v1/workspaces. Repeating the same request
// returns the existing workspace. A different request with the same name is a
// conflict.
type WorkspaceRequest struct {
	Name string `json:"name"`
	// RootDir is the absolute path of the workspace's parent directory. If it is empty, the agent uses its
	// default.
	RootDir  string          `json:"root,omitempty"`
	Repos    []WorkspaceRepo `json:"repos,omitempty"` // the first one is checked out in the workspace's directory itself
	BindDirs []string        `json:"binds,omitempty"` // absolute paths of other directories that belong to the workspace

	// BaseRef is the branch, tag or commit at which new branches start. If it is empty, they start at the default branch.
	BaseRef string `json:"base,omitempty"`
	// RepoHostKeys has what the person's computer knows about the SSH servers of Repos. The agent adds the keys of a server
	// that the account does not know to its known_hosts.
	RepoHostKeys []RepoHostKey `json:"host_keys,omitempty"`

	// PrepareScript and CleanupScript hold shell scripts that run in the workspace. The prepare script runs before each
	// session, and the cleanup script runs before the workspace is removed.
	PrepareScript  string  `json:"prepare,omitempty"`
	CleanupScript  string  `json:"cleanup,omitempty"`
	ScriptShell    string  `json:"shell,omitempty"`     // absolute path of the shell for scripts; defaults to their #! line, or the account's login shell
	ScriptTimeoutS float64 `json:"timeout_s,omitempty"` // the time limit for each script; 0 selects the agent's default

	// GitEnv holds environment variables for git. The agent does not store them.
	GitEnv map[string]string `json:"env,omitempty"`
}

// RepoHostKey is a host key of a repository's SSH server.
type RepoHostKey struct {
	URL  string `json:"url"`  // as in WorkspaceRepo
	Host string `json:"host"` // as in known_hosts: NAME or [NAME]:PORT
	Key  string `json:"key"`  // TYPE BASE64
}

// WorkspaceRepo is a git repository that is checked out in a workspace.
type WorkspaceRepo struct {
	URL    string `json:"url"`              // the repository's URL
	Branch string `json:"branch,omitempty"` // or a tag, a commit or another ref; if empty, the repository's default branch is used
	Dir    string `json:"dir,omitempty"`    // relative to the workspace; empty for the first repository
}

// ErrRepoSecret means that a repository's URL contains a password, or a token as the
// user name.
var ErrRepoSecret = errors.New("contains a credential, which would be stored in files and visible in the process list")

// RepoSecretHint is the hint for ErrRepoSecret. It suggests safer places for the credential.
const RepoSecretHint = "remove the part before @ from the URL; store the credential in git's credential helper on the machine, or pass git settings as GIT_CONFIG_COUNT, GIT_CONFIG_KEY_0 and GIT_CONFIG_VALUE_0 with --env-file"

// Check returns an error if the URL or the branch is not valid, if git would read
// one of them as an option, or if the URL contains a secret (ErrRepoSecret).
func (r WorkspaceRepo) Check() error {
	clean := func(s string) bool {
		return !strings.HasPrefix(s, "-") && strings.IndexFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f }) < 0
	}
	scheme, rest, _ := strings.Cut(r.URL, "://") // split by hand, because url.Parse refuses some URLs that git accepts
	host, _, _ := strings.Cut(rest, "/")
	at := strings.LastIndexByte(host, '@')
	hasPassword := at >= 0 && strings.Contains(host[:at], ":")
	mayHaveToken := at >= 0 && strings.Contains(strings.ToLower(scheme), "http")
	if hasPassword || mayHaveToken {
		return fmt.Errorf("the URL of %s %w", rest[at+1:], ErrRepoSecret)
	}
	if r.URL == "" || !clean(r.URL) || strings.Contains(r.URL, "::") {
		return fmt.Errorf("%q is not the URL of a repository", r.URL)
	}

	if b := r.Branch; !clean(b) || strings.ContainsAny(b, " ~^:?*[\\") || strings.Contains(b, "..") ||
		strings.HasSuffix(b, "/") || strings.HasPrefix(b, "/") || strings.HasSuffix(b, ".lock") {
		return fmt.Errorf("%q is not a branch name", b)
	}

	return nil
}

// CheckWorkspaceName returns an error unless s is a valid name (CheckName) that does
// not start with a dot.
func CheckWorkspaceName(s string) error {
	if CheckName(s) != nil || strings.HasPrefix(s, ".") {
		return fmt.Errorf(
			"%q is not a workspace name: it must have 1 to 63 characters from A-Z, a-z, 0-9, '.', '_' and '-', and must not begin with '.' or '-'", s)
	}
	return nil
}

// IsKeptWorkspaceName reports whether s has the form of KeptWorkspace.Name.
func IsKeptWorkspaceName(s string) bool {
	name, suffix, _ := strings.Cut(s, "@")
	return CheckWorkspaceName(name) == nil && CheckName(suffix) == nil
}

// RemoveWorkspaceRequest is the body of DELETE /v1/workspaces/{name}, and of a POST to PathWorkspaceCleanup.
type RemoveWorkspaceRequest struct {
	CleanupEnv map[string]string `json:"env,omitempty"` // the environment of the cleanup script
	// DiscardUnsaved deletes the directory even if it has work that exists nowhere else. Older agents always do that.
	DiscardUnsaved bool `json:"discard,omitempty"`
}

// Workspace describes a workspace.
type Workspace struct {
	Schema           string          `json:"schema,omitempty"`
	Name             string          `json:"name"`       // the workspace's name
	Path             string          `json:"path"`       // absolute
	Repos            []WorkspaceRepo `json:"repos"`      // the repositories; the first is checked out in Path itself
	BindDirs         []string        `json:"binds"`      // the absolute paths of other directories that belong to it
	ScriptShell      string          `json:"shell"`      // the path of the shell for its scripts; empty for the default
	HasPrepareScript bool            `json:"prepare"`    // the workspace has a prepare script
	HasCleanupScript bool            `json:"cleanup"`    // the workspace has a cleanup script
	CreatedAt        Time            `json:"created_at"` // when the workspace was created
	RunningSessions  int             `json:"sessions"`   // running sessions
	Removing         bool            `json:"removing"`   // the workspace is being removed, or its removal was interrupted
	// Machine is the ID of the machine. Only fleet workspace ls sets it.
	Machine string `json:"machine,omitempty"`
	// Usage is set only when listing workspaces with the query parameter "usage=1". Older agents never set it.
	Usage *WorkspaceUsage `json:"usage,omitempty"`
	// CheckoutNotes is set only when the workspace is created. It says what was checked out, and what is missing.
	CheckoutNotes []string `json:"notes,omitempty"`
}

// KeptWorkspace is the directory of a removed workspace, which has work that exists nowhere else, or files that git ignores.
type KeptWorkspace struct {
	Name      string          `json:"name"`            // WORKSPACE@SUFFIX; a DELETE of a workspace with this name deletes the directory
	Path      string          `json:"path"`            // absolute
	KeptUntil Time            `json:"until"`           // when the agent deletes it, unless the disk runs low before
	Usage     *WorkspaceUsage `json:"usage,omitempty"` // its disk usage and unsaved work; set only if requested
	// OnlyIgnoredFiles is true if the directory has no unsaved work. It is then deleted first when the disk runs low.
	OnlyIgnoredFiles bool `json:"only_ignored,omitempty"`
}

// WorkspaceUsage says how large a workspace is, and when it was last used.
type WorkspaceUsage struct {
	SizeBytes   int64   `json:"size_bytes"` // disk space used, excluding the directories in Workspace.BindDirs
	LastUsedAt  Time    `json:"used_at"`    // when a session last started or a file last changed; the current time if a session is running
	IdleS       float64 `json:"idle_s"`     // the time since LastUsedAt, by the machine's clock
	PartialScan bool    `json:"partial"`    // the scan timed out or could not read some files
}

// Workspaces answers GET /v1/workspaces.
type Workspaces struct {
	Schema     string      `json:"schema"`
	Workspaces []Workspace `json:"workspaces"` // the machine's workspaces
	// KeptAfterRemoval is nil if the agent is too old to keep work. Such an agent also ignores WorkspaceRequest.BaseRef and
	// the #! lines of scripts, and takes every WorkspaceRepo.Branch for a branch.
	KeptAfterRemoval []KeptWorkspace `json:"kept,omitzero"`
}

// WorkspaceRemoved answers a RemoveWorkspaceRequest.
type WorkspaceRemoved struct {
	Schema string `json:"schema"` // SchemaWorkspace
	Name   string `json:"name"`   // the workspace's name
	// CleanupError holds the error if the cleanup script failed. The workspace is removed regardless.
	CleanupError      string `json:"cleanup_error"`
	CleanupOutputTail string `json:"cleanup_tail"` // the last 4 KiB of the failed script's output
	// KeptDir is set if the directory was moved aside, and Unsaved says why, unless it has only ignored files.
	KeptDir *KeptWorkspace    `json:"kept,omitempty"`
	Unsaved []UnsavedCheckout `json:"unsaved,omitempty"`
}

// WorkspaceUnsaved lists the checkouts with work that a removal of the workspace would lose.
type WorkspaceUnsaved struct {
	Checkouts []UnsavedCheckout `json:"checkouts"`
}

// UnsavedCheckout counts the work in one checkout that exists nowhere else.
type UnsavedCheckout struct {
	Path                  string `json:"path"`            // absolute
	UnpushedCommits       int    `json:"unpushed"`        // commits that no remote-tracking branch contains
	UncommittedFiles      int    `json:"uncommitted"`     // changed and untracked files; a lower limit if there are thousands
	Stashes               int    `json:"stashes"`         // the number of git stashes
	FilesOutsideCheckouts int    `json:"files,omitempty"` // files outside all checkouts; Path is then the workspace's directory
	Error                 string `json:"error,omitempty"` // why the numbers may be too low
}
